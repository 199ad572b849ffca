"""Parallel ingestion on Ray Data: parses and stages files, then commits them atomically."""

from __future__ import annotations

import uuid
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from copy import deepcopy
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from tondo.features.definitions.sources import Source
from tondo.features.offline.iceberg import IcebergLake, StagedFiles
from tondo.features.offline.ingest import (
    IngestReport,
    LoadReview,
    RowValidator,
    StagedLoad,
    TimeRange,
    accept_load,
    covering,
    dead_letter_spec,
    find_duplicates,
    noop_report,
    plan_ingest,
    store_new_dead_letters,
)
from tondo.features.offline.loading.known_rows import Ints, open_duplicate_checker
from tondo.features.offline.loading.open_schema import RequiredColumns
from tondo.features.offline.tables.lake_location import LakeLocation
from tondo.features.on_ray.runner import RayRunner
from tondo.features.on_ray.task_runner import TaskRunner
from tondo.features.reading.arrow_files import ParquetRows
from tondo.features.reading.column import ConversionWarnings
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.table import TypedRows
from tondo.features.system.clock import Clock, SystemClock
from tondo.features.system.lake_files import resolve_file_system
from tondo.features.system.progress import ProgressCallback
from tondo.features.system.shared_files import FileShare, SharedFiles, open_share
from tondo.features.values.timestamps import FUTURE_TOLERANCE


@dataclass(frozen=True, slots=True)
class FileChunk:
    """A chunk of a file to ingest, with the write IDs for its rows and dead letters."""

    file: DataFile
    shared: SharedFiles
    format: Format
    row_groups: list[int] | None
    duplicates: Ints | None = None
    rows_id: uuid.UUID = field(default_factory=uuid.uuid4)
    letters_id: uuid.UUID = field(default_factory=uuid.uuid4)

    @contextmanager
    def open(self, source: Source) -> Iterator[TypedRows]:
        """Opens the file on any node. Of a Parquet file, only the chunk's rows are fetched."""
        if self.shared.url and self.row_groups is not None:
            storage, path = resolve_file_system(f"{self.shared.url}/{self.file.name}")
            file = replace(self.file, path=Path(path), storage=storage)
            yield TypedRows.from_file(file, source.columns, self.format)
            return
        with self.shared.local_file() as copy:
            yield TypedRows.from_file(replace(self.file, path=copy), source.columns, self.format)


@dataclass(frozen=True, slots=True)
class StagedChunk:
    """The uncommitted files and row counts of one chunk."""

    rows: StagedFiles
    letters: StagedFiles | None
    counts: Counter[str]
    remarks: ConversionWarnings
    known: int
    time_range: TimeRange


def ingest_on_ray(
    lake_root: str | Path | LakeLocation,
    source: Source,
    files: Iterable[str | Path],
    *,
    again: bool = False,
    clock: Clock | None = None,
    progress: ProgressCallback | None = None,
    future_tolerance: int = FUTURE_TOLERANCE,
    format: Format | None = None,
    needed: RequiredColumns | None = None,
    exchange: str = "",
    review: LoadReview = accept_load,
) -> IngestReport:
    """Adds files to the source's table in one atomic snapshot, like ``ingest``, but on Ray.

    If other nodes cannot read the files, ``exchange`` is the URL for temporary copies. Raises the
    same errors as ``ingest``, in which case nothing is added and no files are left behind.
    """
    lake, paths = IcebergLake(lake_root), [Path(file).absolute() for file in files]
    ingest_plan = plan_ingest(lake, source, paths, again=again, format=format, needed=needed)
    source = ingest_plan.source
    if not ingest_plan.todo:
        return noop_report(lake, ingest_plan)
    now = (clock or SystemClock()).now()
    validator = RowValidator.for_lake(
        lake, source, ingest_plan.todo, now, future_tolerance, ingest_plan.is_first
    )
    stage_task = partial(stage_chunk, lake.place, validator)
    dead_letters = dead_letter_spec(source).name
    job = f"ingest:{source.name}"
    with lake.writing(source.table), lake.writing(dead_letters), open_share(exchange) as share:
        chunks = [chunk for rows in ingest_plan.todo for chunk in _split_file(rows, share)]
        if source.unique_columns:  # no task sees the rows of the others, so one decides for all
            mark = partial(_mark_duplicates, lake.place, validator)
            chunks = TaskRunner(job)("duplicates", mark, [chunks])[0] if exchange else mark(chunks)
        try:
            staged_chunks = RayRunner(job, progress)("stage", stage_task, chunks)
            report = ingest_plan.report(
                sum((result.counts for result in staged_chunks), Counter[str]()),
                remarks=[result.remarks for result in staged_chunks],
                known=sum(result.known for result in staged_chunks),
            )
            staged_files = [result.rows for result in staged_chunks]
            letters = [result.letters for result in staged_chunks if result.letters is not None]
            load = StagedLoad(
                ingest_plan,
                report,
                lake.pending(source.table, staged_files),
                lake.pending(dead_letters, letters).read if letters else lambda columns: (),
                covering(result.time_range for result in staged_chunks),
            )
            review(load)
            store_new_dead_letters(lake, load)
            snapshot = lake.commit(
                source.table, staged_files, digest=ingest_plan.digest, summary=ingest_plan.marks
            )
        except BaseException:
            _discard_staged_files(lake, source.table, [chunk.rows_id for chunk in chunks])
            raise
        finally:  # the dead letters that are new were written anew
            if dead_letters in lake.tables():
                _discard_staged_files(lake, dead_letters, [chunk.letters_id for chunk in chunks])
    return replace(report, snapshot=snapshot)


def _split_file(rows: TypedRows, share: FileShare) -> list[FileChunk]:
    shared = share.add_file(rows.file.path)
    parts = rows.reader.groups() if isinstance(rows.reader, ParquetRows) else [None]
    return [FileChunk(rows.file, shared, rows.format, groups) for groups in parts]


def _mark_duplicates(
    location: LakeLocation, validator: RowValidator, chunks: Sequence[FileChunk]
) -> list[FileChunk]:
    with ExitStack() as stack:
        shards = [[(stack.enter_context(c.open(validator.source)), c.row_groups)] for c in chunks]
        duplicates = find_duplicates(IcebergLake(location), validator, shards)
    return [replace(c, duplicates=each) for c, each in zip(chunks, duplicates, strict=True)]


def stage_chunk(
    location: LakeLocation, shared_validator: RowValidator, chunk: FileChunk
) -> StagedChunk:
    """Reads, converts and validates a chunk's rows, and stages them for a later commit.

    The validator is copied because it is stateful, and a process may handle several chunks.
    """
    lake, validator, source = (
        IcebergLake(location),
        deepcopy(shared_validator),
        shared_validator.source,
    )
    validator.duplicates = chunk.duplicates
    with (
        chunk.open(source) as file,
        open_duplicate_checker(lake, source) as existing_rows,
    ):
        new_rows = (
            validator.accept(t, file.file.name, existing_rows)
            for t in validator.read(file, chunk.row_groups)
        )
        rows = lake.stage(source.table, new_rows, chunk.rows_id)
    dead_letters = None
    if validator.dead:
        table = dead_letter_spec(source)
        lake.create(table)
        dead_letters = lake.stage(table.name, validator.dead, chunk.letters_id)
    return StagedChunk(
        rows,
        dead_letters,
        validator.counts,
        file.remarks,
        existing_rows.count,
        validator.time_range,
    )


def _discard_staged_files(lake: IcebergLake, table: str, write_ids: Sequence[uuid.UUID]) -> None:
    lake.discard(table, [StagedFiles(str(write_id), 0, ()) for write_id in write_ids])
