"""Validates files and loads them into the lake atomically, appending or replacing a range."""

from __future__ import annotations

import hashlib
import os
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import chain
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import to_micros_array
from tondo.features.definitions.facts import EARLIEST_VALID_FROM, with_fact_timestamps
from tondo.features.definitions.sources import (
    APPENDED_AT_COLUMN,
    DEAD_LETTERS_SUFFIX,
    Source,
    future_event_reason,
)
from tondo.features.erasures.erased_keys import ErasedKeys
from tondo.features.errors import BadInput, Conflict
from tondo.features.findings import Finding
from tondo.features.findings.reporting import FindingError
from tondo.features.offline.lake import (
    MARK_PREFIX,
    REPEATED_ROWS_KEY,
    Condition,
    Lake,
    PendingRows,
    TableSpec,
    source_table_spec,
)
from tondo.features.offline.loading.known_rows import (
    DuplicateChecker,
    Ints,
    LoadReader,
    open_duplicate_checker,
)
from tondo.features.offline.loading.loaded_files import (
    SkippedFiles,
    files_to_skip,
    marks_for_append,
    marks_for_replace_all,
    undeclared_columns,
)
from tondo.features.offline.loading.open_schema import RequiredColumns, with_open_schema
from tondo.features.offline.loading.repeats import RowMatching
from tondo.features.offline.loading.replacing import (
    check_no_emptied_days,
    check_no_erased_columns,
    check_no_revived_duplicates,
    count_rows_by_day,
    erased_value_remarks,
    non_null_counts,
    row_loss_remarks,
)
from tondo.features.offline.loading.uniqueness import (
    POSITION_COLUMN,
    duplicate_positions,
    uniqueness_rule_name,
)
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.offline.tables.maintenance import MaintainedLake
from tondo.features.reading.batching import fill_batches
from tondo.features.reading.column import ConversionWarnings
from tondo.features.reading.files import file_digest, list_data_files
from tondo.features.reading.format import Format
from tondo.features.reading.table import TypedRows
from tondo.features.system.clock import Clock, SystemClock
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.frozen import FrozenMap
from tondo.features.values.naming import did_you_mean
from tondo.features.values.number_text import format_row_count
from tondo.features.values.timestamps import FUTURE_TOLERANCE

Mask = npt.NDArray[np.bool_]
REASON_COLUMN, FILE_COLUMN = "__reason", "__file"
"""The columns that a dead letter has in addition to those of its source."""
RULE_VIOLATION_PREFIX = "not as expected: "
"""The prefix of a dead letter's reason when a rule rejected it. The rule's name follows."""
REPLACED_AT_KEY = f"{MARK_PREFIX}replaced"
"""The summary key for the time at which a range was last replaced, UTC µs."""
ERASED_AT_KEY = f"{MARK_PREFIX}erased"
"""The summary key for the time until which erased rows may have been served, UTC µs."""
TimeRange = tuple[int, int]
"""An event time range [start, end), in UTC µs."""
ALL_TIME: TimeRange = (-(1 << 62), 1 << 62)
"""The range that covers all rows, including those without an event time."""
_NO_TIME: TimeRange = (ALL_TIME[1], ALL_TIME[0])


@dataclass(frozen=True, slots=True)
class IngestReport:
    """The result of an ingestion.

    Refused, malformed and conflicting rows are written to the dead-letter table.

    Attributes:
        rows: The number of rows added.
        refused: Rows rejected for a future availability time or a rule violation.
        malformed: Rows rejected for a missing timestamp.
        nothing_to_do: Whether all files had already been ingested.
        skipped: Files that had already been ingested.
        left_out: Maps each skipped column to the reason.
        known: Rows skipped because they were already stored.
        erased: Rows skipped because their entity was erased.
        replaced: Existing rows removed by a replacement.
        remarks: Warnings, for example about ambiguous local times.
        conflicting: Rows that differ from the stored row with the same event id.
        broken_rules: Violation counts by rule name.
        late: Rows that a stream rejects as too late. A direct load stores them.
    """

    table: str
    rows: int = 0
    refused: int = 0
    malformed: int = 0
    snapshot: int | None = None
    nothing_to_do: bool = False
    skipped: tuple[str, ...] = ()
    left_out: Mapping[str, str] = field(default_factory=FrozenMap)
    known: int = 0
    replaced: int = 0
    remarks: tuple[Finding, ...] = ()
    conflicting: int = 0
    broken_rules: Mapping[str, int] = field(default_factory=FrozenMap)
    erased: int = 0
    late: int = 0

    @property
    def ignored(self) -> tuple[str, ...]:
        """The columns that were not loaded."""
        return tuple(self.left_out)


@dataclass(frozen=True)
class StagedLoad:
    """A load that has been read, but of which nothing is committed yet.

    ``time_range`` covers the files' valid rows, including those that are already stored.
    """

    plan: IngestPlan
    report: IngestReport
    rows: PendingRows
    dead_letters: LoadReader
    time_range: TimeRange

    @cached_property
    def columns(self) -> list[str]:
        """The source's columns that at least one of the files has."""
        names = {name for rows in self.plan.todo for name in (*rows.names, *rows.file.folders)}
        # In JSON, a field may first appear after the rows that gave the names.
        if others := [name for name in self.plan.source.given_columns if name not in names]:
            for rows in chain(self.rows.read(others), self.dead_letters(others)):
                names.update(+Counter(non_null_counts(rows, others)))
        return [name for name in self.plan.source.given_columns if name in names]


LoadReview = Callable[[StagedLoad], None]
"""Examines a load before its commit, and raises an error to stop it."""


def accept_load(load: StagedLoad) -> None:
    """The review that lets every load through."""


def ingest(
    lake: Lake,
    source: Source,
    files: Iterable[str | Path],
    *,
    again: bool = False,
    clock: Clock | None = None,
    progress: ProgressCallback | None = None,
    future_tolerance: int = FUTURE_TOLERANCE,
    format: Format | None = None,
    needed: RequiredColumns | None = None,
    review: LoadReview = accept_load,
) -> IngestReport:
    """Appends files or folders to a source's table in one atomic snapshot.

    Previously loaded files (identified by content hash) are skipped unless ``again`` is true. A
    row with the ``event_id`` of a stored event is never added. Rows without an id always are,
    unless ``review`` stops the load.

    ``future_tolerance`` is in µs. ``format`` overrides the source's format. If the source has no
    schema, columns not in ``needed`` may be skipped.

    Raises NotFound for a missing file, BadInput for invalid data, or Unavailable if the disk is
    full. No rows are added after an error.
    """
    plan = plan_ingest(lake, source, files, again=again, format=format, needed=needed)
    if not plan.todo:
        return noop_report(lake, plan)
    source = plan.source
    now = (clock or SystemClock()).now()
    validator = RowValidator.for_lake(lake, source, plan.todo, now, future_tolerance, plan.is_first)
    (validator.duplicates,) = find_duplicates(lake, validator, [shard_from_files(plan.todo)])
    with open_duplicate_checker(lake, source) as stored_rows:

        def check(rows: PendingRows) -> None:
            load = validator.staged(
                plan, plan.report(validator.counts, known=stored_rows.count), rows
            )
            review(load)
            store_new_dead_letters(lake, load)

        batches = iter_valid_batches(plan, validator, progress, stored_rows)
        try:
            snapshot = lake.append(
                source.table, batches, digest=plan.digest, summary=plan.marks, check=check
            )
        except Conflict, FindingError:  # another process may have loaded the same files
            if again or not {*plan.digest.split()} <= lake.describe(source.table).digests:
                raise
            return noop_report(lake, plan)
    return plan.report(validator.counts, snapshot, known=stored_rows.count)


@dataclass(frozen=True, slots=True)
class IngestPlan:
    """The files to ingest and the digest to record in the new snapshot.

    ``is_first`` is true if the table is empty. ``remarks`` contains warnings about skipped files,
    and ``marks`` contains properties for the snapshot summary.
    """

    source: Source
    todo: tuple[TypedRows, ...]
    skipped: tuple[str, ...]
    digests: tuple[str, ...]
    digest: str
    left_out: Mapping[str, str]
    is_first: bool = False
    remarks: tuple[Finding, ...] = ()
    marks: Mapping[str, str] = field(default_factory=FrozenMap)

    def report(
        self,
        counts: Mapping[str, int],
        snapshot: int | None = None,
        remarks: Iterable[ConversionWarnings] = (),
        known: int = 0,
    ) -> IngestReport:
        """Builds the report for a load, including any additional ``remarks``."""
        conflict_count = counts["conflicting"]
        violation_counts = {
            key.removeprefix(RULE_VIOLATION_PREFIX): n
            for key, n in counts.items()
            if key.startswith(RULE_VIOLATION_PREFIX)
        }
        return IngestReport(
            self.source.table,
            counts["accepted"] - known - conflict_count,
            counts["refused"],
            counts["malformed"],
            snapshot,
            skipped=self.skipped,
            left_out=self.left_out,
            known=known,
            remarks=(
                *self.remarks,
                *sum(
                    (*remarks, *(rows.remarks for rows in self.todo)), ConversionWarnings()
                ).messages(),
                *_violation_remarks(self.source, counts.get("unexpected", 0), violation_counts),
                *_conflict_remarks(self.source, conflict_count),
                *_redelivery_remarks(self.source, counts.get("redelivered", 0)),
            ),
            conflicting=conflict_count,
            broken_rules={} if self.source.keeps_unexpected else violation_counts,
            erased=counts.get("erased", 0),
        )


def _violation_remarks(source: Source, count: int, rules: Iterable[str]) -> Iterator[Finding]:
    if count:
        table_name = dead_letter_name(source)
        names = "; ".join(rules)
        yield Finding(
            "failed-expectations",
            f"{count:,} rows failed expectations but were loaded (see {table_name}): {names}",
            subject=source.name,
        )


def _conflict_remarks(source: Source, count: int) -> Iterator[Finding]:
    if count:
        rows = "1 row differs" if count == 1 else f"{count:,} rows differ"
        yield Finding(
            "conflicting-rows",
            f"{rows} from the stored row with the same {', '.join(source.id_columns)}. The "
            f"stored rows were kept, and the duplicates are in {dead_letter_name(source)}",
            f"To correct rows, reload entire days: tondo features ingest {source.name} FILE "
            "--replace DAY",
            subject=source.name,
        )


def _redelivery_remarks(source: Source, count: int) -> Iterator[Finding]:
    """Warns about rows that match stored rows except for their availability time."""
    if count and source.available_at != APPENDED_AT_COLUMN:
        yield Finding(
            "conflicting-rows",
            f"skipped {format_row_count(count)} whose {', '.join(source.id_columns)} is "
            f"stored with a different {source.available_at}. The stored timestamp was kept",
            f"To correct it, reload entire days: tondo features ingest {source.name} FILE "
            "--replace DAY",
            subject=source.name,
        )


def plan_ingest(
    lake: Lake,
    source: Source,
    paths: Iterable[str | Path],
    *,
    again: bool = False,
    format: Format | None = None,
    needed: RequiredColumns | None = None,
    replacing: bool = False,
) -> IngestPlan:
    """Validates the files' columns, creates the table and selects the files to load.

    Previously loaded files are skipped by default. ``again`` selects every file. ``replacing`` also
    selects previously loaded files, but deduplicates identical inputs.
    """
    if source.derived is not None:
        raise BadInput(
            f"cannot load files into source {source.name!r}, because it is derived",
            f"Load them into its inputs, then run: tondo features derive {source.name}",
        )
    paths = list(paths)
    source, readers, skipped_columns = open_rows(lake, source, paths, format, needed)
    lake.create(source_table_spec(source))
    table = lake.describe(source.table)
    digests = {reader.file: compute_load_digest(reader, source) for reader in readers}
    format = (format or Format()).over(source.format)
    skipped_files = SkippedFiles()
    if not (again or replacing):
        has_folder = any(map(os.path.isdir, paths))
        skipped_files = files_to_skip(
            lake, table, source, digests.values(), format, has_folder=has_folder
        )
    new_files = {
        digest: file for file, digest in digests.items() if digest not in skipped_files.digests
    }
    files = set(digests if again else new_files.values())
    # A table takes each digest only once, so one that may come again is recorded with a suffix.
    recorded_digests = (
        f"{digest}@{table.snapshot}" if source.has_facts or digest in table.digests else digest
        for digest in new_files
    )
    return IngestPlan(
        source,
        todo=tuple(reader for reader in readers if reader.file in files),
        skipped=tuple(str(reader.file.path) for reader in readers if reader.file not in files),
        digests=tuple(digests.values()),
        digest=" ".join(recorded_digests),
        left_out=skipped_columns,
        is_first=not table.rows,
        remarks=skipped_files.remarks,
        marks=marks_for_append(table, source, format),
    )


def open_rows(
    lake: Lake,
    source: Source,
    paths: Iterable[str | Path],
    format: Format | None = None,
    required_columns: RequiredColumns | None = None,
) -> tuple[Source, list[TypedRows], Mapping[str, str]]:
    """Opens input files. Returns (source with resolved schema, readers, skipped columns).

    Raises BadInput if the source is read-only or a file lacks a required column. If the source
    declares a schema, all columns are required (only timestamp columns for JSON). Otherwise, only
    the columns used by features are required.
    """
    if not source.has_lake_table:
        raise BadInput(
            f"source {source.name!r} reads {source.table} in place and cannot ingest files",
            "Add the rows with the tool that writes to that table.",
        )
    # A file may be named twice, such as by itself and through its folder.
    files = [*{os.path.abspath(file.path): file for file in list_data_files(paths)}.values()]
    format = (format or Format()).over(source.format)
    skipped_columns: Mapping[str, str] = {}
    required_names: Collection[str] | None = None
    if source.schema is None:
        required_names = {*source.named_columns, *(required_columns or {})}
        source, skipped_columns = with_open_schema(
            lake, source, files, format, required_columns or {}
        )
    readers = []
    for file in files:
        rows = TypedRows.from_file(file, source.columns, format)
        _check_columns(rows, source, required_names)
        reason = f"not in the schema of {source.name}"
        skipped_columns = {
            **skipped_columns,
            **{n: reason for n in rows.undeclared_columns if n not in skipped_columns},
        }
        readers.append(rows)
    return source, readers, skipped_columns


def _check_columns(rows: TypedRows, source: Source, required_names: Collection[str] | None) -> None:
    """Raises BadInput for missing columns. JSON input requires only the timestamp columns."""
    is_json = rows.file.kind == "json"
    if required_names is None:
        required_names = (
            (source.event_time, source.available_at) if is_json else source.given_columns
        )
    if is_json and not rows.reader.names:
        return  # a file without rows
    missing_names = [
        n for n in source.given_columns if n in required_names and n not in rows.columns
    ]
    if missing_names:
        raise BadInput(
            f"{rows.file.name} has no column {', '.join(map(repr, missing_names))}",
            did_you_mean(missing_names[0], rows.reader.names, "columns of the file"),
        )


def compute_load_digest(rows: TypedRows, source: Source) -> str:
    """Hashes a file's contents and any partition values in its path."""
    digest = file_digest(rows.file.path)
    partition_values = {n: v for n, v in rows.file.folders.items() if n in source.columns}
    if not partition_values.keys() - rows.names.keys():
        return digest
    return partitioned_digest(digest, partition_values)


def partitioned_digest(digest: str, partition_values: Mapping[str, str | None]) -> str:
    """Combines a file's digest with the values that the names of its folders give its rows."""
    text = f"{digest} {sorted(partition_values.items())}"
    return f"sha256:{hashlib.sha256(text.encode()).hexdigest()}"


@dataclass(slots=True)
class RowValidator:
    """Separates valid rows from dead letters, drops those of erased entities, and counts them all.

    ``latest`` is the maximum accepted ``available_at`` in UTC µs: now plus ``tolerance``. ``first``
    marks a table's first load, whose facts apply to all past times. ``duplicates`` holds the sorted
    input positions of the rows that violate the uniqueness rule. ``time_range`` covers the valid
    rows so far.
    """

    source: Source
    erased: ErasedKeys
    latest: int
    tolerance: int = FUTURE_TOLERANCE
    first: bool = False
    counts: Counter[str] = field(default_factory=Counter)
    dead: list[pa.Table] = field(default_factory=list)
    duplicates: Ints | None = None
    time_range: TimeRange = _NO_TIME
    _position: int = field(default=0, init=False)

    @classmethod
    def for_lake(
        cls,
        lake: Lake,
        source: Source,
        files: Sequence[TypedRows],
        now: int,
        tolerance: int = FUTURE_TOLERANCE,
        first: bool = False,
    ) -> RowValidator:
        """Returns the validator for a load into a lake, with the erasures that it knows."""
        erased = ErasedKeys.for_files(source, lake, files)
        return cls(source, erased, now + tolerance, tolerance, first)

    def read(self, file: TypedRows, groups: Sequence[int] | None = None) -> Iterator[pa.Table]:
        """Yields a file's rows for ``accept``, with the undeclared columns that hold keys."""
        return file.tables(groups, self.erased.undeclared_keys)

    def read_together(self, files: Iterable[TypedRows]) -> Iterator[tuple[pa.Table, pa.Array]]:
        """Like ``read``, but joins small files. Also yields the name of each row's file."""
        names = deque[str]()

        def read_pieces() -> Iterator[pa.Table]:
            for file in files:
                for rows in self.read(file):
                    names.append(file.file.name)
                    yield rows

        for pieces in fill_batches(read_pieces()):
            indices = np.arange(len(pieces), dtype=np.int32).repeat([*map(len, pieces)])
            origins = pa.DictionaryArray.from_arrays(indices, [names.popleft() for _ in pieces])
            pieces[:] = [pa.concat_tables(pieces).combine_chunks()]
            yield pieces.pop(), origins

    def accept(
        self, rows: pa.Table, file: str | pa.Array, stored_rows: DuplicateChecker | None = None
    ) -> pa.Table:
        """Returns the valid new rows, and collects invalid rows as dead letters.

        ``file`` is the name of the rows' file, or of each row's.
        """
        if isinstance(file, str):
            file = pa.DictionaryArray.from_arrays(np.zeros(rows.num_rows, np.int32), [file])
        rows = self._accept(rows.append_column(FILE_COLUMN, file), stored_rows)
        return rows.drop_columns(FILE_COLUMN)

    def _accept(self, rows: pa.Table, stored_rows: DuplicateChecker | None) -> pa.Table:
        if (
            self.source.available_at == APPENDED_AT_COLUMN
        ):  # files have no append time: use the event time
            index = rows.column_names.index(APPENDED_AT_COLUMN)
            rows = rows.set_column(index, APPENDED_AT_COLUMN, rows.column(self.source.event_time))
        if self.source.has_facts:
            now = self.latest - self.tolerance
            rows = with_fact_timestamps(rows, EARLIEST_VALID_FROM if self.first else now, now)
        is_duplicate = self._next_duplicates(rows.num_rows)
        if (is_erased := self.erased.mask(rows)).any():  # not even as dead letters
            self.counts["erased"] += int(is_erased.sum())
            rows, is_duplicate = rows.filter(~is_erased), is_duplicate[~is_erased]
        rows = self.erased.without_undeclared(rows)
        event_times = rows.column(self.source.event_time)
        available_times = rows.column(self.source.available_at).cast(pa.int64())
        lacks_event_time = event_times.is_null().to_numpy()
        lacks_available_at = available_times.is_null().to_numpy()
        is_malformed = lacks_event_time | lacks_available_at
        is_future = (
            pc.fill_null(pc.greater(available_times, self.latest), False).to_numpy() & ~is_malformed
        )
        violations = self._find_violations(rows, is_duplicate, is_malformed | is_future)
        has_violation = np.any([np.zeros_like(is_future), *violations.values()], axis=0)
        keeps_violations = self.source.keeps_unexpected
        is_rejected = is_malformed | is_future | (has_violation & (not keeps_violations))
        malformed_count, rejected_count = int(is_malformed.sum()), int(is_rejected.sum())
        self.counts.update(
            accepted=rows.num_rows - rejected_count,
            malformed=malformed_count,
            refused=rejected_count - malformed_count,
        )
        self.counts["unexpected"] += int(has_violation.sum()) * keeps_violations
        for reason, mask in (
            (f"no {self.source.event_time}", lacks_event_time),
            (f"no {self.source.available_at}", lacks_available_at & ~lacks_event_time),
            (future_event_reason(self.source, self.tolerance), is_future),
            *violations.items(),
        ):
            if mask.any():
                self._add_dead_letters(rows.filter(pa.array(mask)), reason)
        self.counts.update({reason: int(mask.sum()) for reason, mask in violations.items()})
        valid_rows = rows.filter(pa.array(~is_rejected)) if is_rejected.any() else rows
        if len(times := to_micros_array(valid_rows[self.source.event_time])):
            self.time_range = covering([self.time_range, (int(times.min()), int(times.max()) + 1)])
        if stored_rows is None:
            return valid_rows
        new_rows, conflicting_rows = stored_rows.split(valid_rows)
        self.counts["redelivered"] = stored_rows.redelivered
        if conflicting_rows.num_rows:
            self.counts["conflicting"] += conflicting_rows.num_rows
            self._add_dead_letters(conflicting_rows, conflict_reason(self.source))
        return new_rows

    def staged(self, plan: IngestPlan, report: IngestReport, rows: PendingRows) -> StagedLoad:
        """Describes the load whose rows this validator has accepted."""

        def read_dead_letters(columns: Sequence[str]) -> Iterator[pa.Table]:
            return (letters.select(columns) for letters in self.dead)

        return StagedLoad(plan, report, rows, read_dead_letters, self.time_range)

    def _add_dead_letters(self, rows: pa.Table, reason: str) -> None:
        reasons, files = pa.repeat(reason, rows.num_rows), rows[FILE_COLUMN].cast(pa.string())
        rows = rows.drop_columns(FILE_COLUMN).append_column(REASON_COLUMN, reasons)
        self.dead.append(rows.append_column(FILE_COLUMN, files))

    def _find_violations(
        self, rows: pa.Table, is_duplicate: Mask, skip_mask: Mask
    ) -> dict[str, Mask]:
        """Returns a mask of rule violations per reason, ignoring the rows in ``skip_mask``."""
        masks: dict[str, Mask] = {}
        if self.source.expect is None:
            return masks
        arrays = {name: rows.column(name).combine_chunks() for name in rows.column_names}
        reasons = {
            row: RULE_VIOLATION_PREFIX + uniqueness_rule_name(self.source)
            for row in np.flatnonzero(is_duplicate).tolist()
        }
        for row, reason in (reasons | self.source.unexpected(arrays)).items():
            if not skip_mask[row]:
                if reason not in masks:
                    masks[reason] = np.zeros(rows.num_rows, dtype=np.bool_)
                masks[reason][row] = True
        return masks

    def _next_duplicates(self, count: int) -> Mask:
        """Consumes the next ``count`` rows, and marks those that violate the uniqueness rule."""
        is_duplicate = np.zeros(count, np.bool_)
        if self.duplicates is not None:
            start, self._position = self._position, self._position + count
            low, high = np.searchsorted(self.duplicates, [start, self._position])
            is_duplicate[self.duplicates[low:high] - start] = True
        return is_duplicate


def covering(ranges: Iterable[TimeRange]) -> TimeRange:
    """Returns the shortest range that covers all of them."""
    starts, ends = zip(*ranges, strict=True)
    return min(starts), max(ends)


LoadShard = Sequence[tuple[TypedRows, Sequence[int] | None]]
"""The (file, row groups) pairs assigned to one validator. None selects all row groups."""


def shard_from_files(files: Iterable[TypedRows]) -> LoadShard:
    """Returns a shard that covers all rows of the files."""
    return [(file, None) for file in files]


def find_duplicates(
    lake: Lake,
    validator: RowValidator,
    shards: Sequence[LoadShard],
    *,
    span: TimeRange | None = None,
) -> Sequence[Ints | None]:
    """Returns the duplicate positions in each shard. ``span`` is the range being replaced.

    Reads nothing unless the source has a uniqueness rule. ``validator`` is not changed.
    """
    source = validator.source
    if not source.unique_columns:
        return [None] * len(shards)
    shard_offsets = [0] * len(shards)

    def read_batches() -> Iterator[pa.Table]:
        position = 0
        for index, shard in enumerate(shards):
            shard_offsets[index] = position
            for file, row_groups in shard:
                for rows in validator.read(replace(file, remarks=ConversionWarnings()), row_groups):
                    positions = pa.array(np.arange(position, position + rows.num_rows))
                    position += rows.num_rows
                    scratch_validator = RowValidator(
                        source, validator.erased, validator.latest, validator.tolerance
                    )
                    yield scratch_validator.accept(
                        rows.append_column(POSITION_COLUMN, positions), "", stored_ids
                    )

    with open_duplicate_checker(lake, source) as stored_rows:
        stored_ids = stored_rows if source.event_id and span is None else None
        folder = getattr(lake, "root", None)
        duplicates = duplicate_positions(read_batches, source, stored_rows, span or (0, 0), folder)
    parts = np.split(duplicates, np.searchsorted(duplicates, shard_offsets[1:]))
    return [part - start for part, start in zip(parts, shard_offsets, strict=False)]


def conflict_reason(source: Source) -> str:
    """Returns the dead-letter reason for a row that conflicts with a stored event."""
    return f"differs from the stored row with the same {', '.join(source.id_columns)}"


def dead_letter_spec(source: Source) -> TableSpec:
    """Returns the dead-letter table spec: the source's columns plus reason and file."""
    columns = source_table_spec(source).schema
    fields = [*columns, pa.field(REASON_COLUMN, pa.string()), pa.field(FILE_COLUMN, pa.string())]
    return TableSpec(dead_letter_name(source), pa.schema(fields))


def dead_letter_name(source: Source) -> str:
    """Returns the name of a source's dead-letter table."""
    return f"{source.table}{DEAD_LETTERS_SUFFIX}"


def store_dead_letters(
    lake: Lake,
    source: Source,
    dead_letters: Iterable[pa.Table],
    digest: str,
    accepted_count: int = 0,
) -> None:
    """Writes dead letters, unless ``digest`` was already written.

    ``accepted_count`` is the number of dead letters that were also loaded into the source's table.
    """
    table = dead_letter_spec(source)
    lake.create(table)
    try:
        lake.append(
            table.name,
            dead_letters,
            digest=digest,
            summary={REPEATED_ROWS_KEY: str(accepted_count)},
        )
    except Conflict:
        return  # an earlier attempt stored them, but did not finish


def store_new_dead_letters(lake: Lake, load: StagedLoad) -> None:
    """Writes a load's dead letters, except those that an earlier load has written."""
    source = load.plan.source
    times = [letters[source.event_time] for letters in load.dead_letters([source.event_time])]
    if not times:
        return
    lake.create(dead_letter_spec(source))
    where: list[Condition] = []
    if not (source.has_facts or any(each.null_count for each in times)):
        micros = np.concatenate([to_micros_array(each) for each in times])
        where = range_conditions(source, (int(micros.min()), int(micros.max()) + 1))
    table, columns = LakeEvents(lake, dead_letter_name(source)), [*load.columns, REASON_COLUMN]
    matching = RowMatching.for_table(lake.describe(source.table), source, columns)
    stored_letters = table.pieces(table.latest(), columns, where)
    is_new = ~matching.match(load.dead_letters(columns), stored_letters).is_stored
    if count := int(is_new.sum()):
        masks = np.split(is_new, np.cumsum([*map(len, times)])[:-1])
        batches = load.dead_letters([*source.columns, REASON_COLUMN, FILE_COLUMN])
        new_letters = (letters.filter(mask) for letters, mask in zip(batches, masks, strict=True))
        report = load.report
        loaded_count = len(is_new) - report.refused - report.malformed - report.conflicting
        store_dead_letters(lake, source, new_letters, load.plan.digest, min(count, loaded_count))


def iter_valid_batches(
    plan: IngestPlan,
    validator: RowValidator,
    progress: ProgressCallback | None,
    stored_rows: DuplicateChecker | None = None,
) -> Iterator[pa.Table]:
    """Yields the valid rows of all pending files, counting them in ``validator``."""
    task, rows_read = f"ingest {plan.source.name}", 0
    total_rows = sum(rows.reader.rows for rows in plan.todo)
    for table, files in validator.read_together(plan.todo):
        yield validator.accept(table, files, stored_rows)
        rows_read += table.num_rows
        if progress is not None:
            progress(task, rows_read, max(rows_read, total_rows))


def noop_report(lake: Lake, plan: IngestPlan) -> IngestReport:
    """Returns the report for a load in which every file was already ingested."""
    report = plan.report(Counter(), lake.describe(plan.source.table).snapshot)
    return replace(report, nothing_to_do=True, remarks=plan.remarks)


def replace_range(
    lake: MaintainedLake,
    source: Source,
    files: Iterable[str | Path],
    span: TimeRange,
    *,
    clock: Clock | None = None,
    progress: ProgressCallback | None = None,
    future_tolerance: int = FUTURE_TOLERANCE,
    format: Format | None = None,
    needed: RequiredColumns | None = None,
    readers: Mapping[str, str] | None = None,
    review: LoadReview = accept_load,
) -> IngestReport:
    """Replaces a source's rows in a time range with the rows in ``files``.

    Creates one snapshot, and is idempotent. ``readers`` maps columns to a description of their
    other consumers.

    Raises the same errors as ``ingest``. Also raises BadInput if a row is outside the range,
    rejected rows would leave a day empty, a duplicate outside the range would take effect, or the
    files lack a populated column in ``readers``. The table is unchanged after an error.
    """
    if source.has_facts and span != ALL_TIME:
        raise BadInput(
            f"cannot replace a time range: source {source.name!r} has no event time",
            f"To append rows, run: tondo features ingest {source.name} FILE. To replace all rows, "
            "add --replace all.",
        )
    plan = plan_ingest(lake, source, files, replacing=True, format=format, needed=needed)
    source = plan.source
    now = (clock or SystemClock()).now()
    validator = RowValidator.for_lake(lake, source, plan.todo, now, future_tolerance, first=True)
    (validator.duplicates,) = find_duplicates(
        lake, validator, [shard_from_files(plan.todo)], span=span
    )
    time_column, table, conditions = (
        source.event_time,
        LakeEvents(lake, source.table),
        range_conditions(source, span),
    )
    missing_columns = _missing_columns(lake, plan)
    columns = [*dict.fromkeys([*missing_columns, *source.given_columns])]
    format = (format or Format()).over(source.format)
    old_days, old_values, old_rows = _count_range(
        table, time_column, columns, conditions, format.zone
    )
    new_days, new_values = Counter[int](), Counter[str]()

    def validate_rows(stored_rows: DuplicateChecker) -> Iterator[pa.Table]:
        has_outside_id = stored_rows.id_matcher_outside_range(*span)
        duplicates = []
        for rows in _check_in_range(source, span, iter_valid_batches(plan, validator, progress)):
            new_days.update(count_rows_by_day([rows[time_column]], format.zone))
            new_values.update(non_null_counts(rows, columns))
            if source.event_id:
                duplicates.append(rows.filter(pa.array(has_outside_id(rows))))
                validator.counts["elsewhere"] += duplicates[-1].num_rows
            yield rows
        if span == ALL_TIME and old_rows and not new_days:
            raise BadInput(
                f"replacing would leave {source.table} empty: the files have no valid rows",
                "Nothing was changed. To check the files, run: tondo features preview FILE",
            )
        if not source.has_facts:
            _check_rejected_days(validator, time_column, old_days, new_days, format.zone)
        if new_days:  # otherwise whole rows are removed on purpose
            at_risk_columns = {
                name: consumer
                for name, consumer in (readers or {}).items()
                if name in missing_columns
            }
            check_no_erased_columns(source, old_values, new_values, at_risk_columns)
        if source.event_id:
            check_no_revived_duplicates(table, source, conditions, span, has_outside_id, duplicates)

    def build_report() -> IngestReport:
        report = plan.report(validator.counts)
        remarks = (
            *report.remarks,
            *(() if source.has_facts else row_loss_remarks(source.table, old_days, new_days)),
            *(
                erased_value_remarks(source.table, old_values, new_values, missing_columns)
                if new_days
                else ()
            ),
            *_outside_duplicate_remarks(source, validator.counts["elsewhere"]),
        )
        return replace(report, replaced=old_rows, remarks=remarks)

    def check(rows: PendingRows) -> None:
        review(load := validator.staged(plan, build_report(), rows))
        store_new_dead_letters(lake, load)

    with open_duplicate_checker(lake, source) as stored_rows:
        rows = validate_rows(stored_rows)
        summary = dict(plan.marks)
        if lake.describe(source.table).snapshot:  # a first load rewrites no history
            summary[REPLACED_AT_KEY] = str(now)
        if span == ALL_TIME:
            summary |= marks_for_replace_all(
                lake.describe(source.table), source, plan.digests, format
            )
        result = lake.replace(
            source.table, conditions, rows, digest=plan.digest, summary=summary, check=check
        )
    snapshot = result.snapshot or lake.describe(source.table).snapshot
    return replace(build_report(), snapshot=snapshot, replaced=result.removed)


def _check_rejected_days(
    validator: RowValidator,
    time_column: str,
    old_days: Counter[int],
    new_days: Counter[int],
    zone: str | None,
) -> None:
    reasons = Counter(
        reason
        for dead_letters in validator.dead
        for reason in dead_letters[REASON_COLUMN].to_pylist()
    )
    check_no_emptied_days(
        old_days, new_days, (each[time_column] for each in validator.dead), reasons, zone
    )


def _count_range(
    table: LakeEvents,
    time_column: str,
    columns: Sequence[str],
    conditions: Sequence[Condition],
    zone: str | None,
) -> tuple[Counter[int], Counter[str], int]:
    """Counts the stored rows by day, the values in each column, and all rows."""
    days, values, rows = Counter[int](), Counter[str](), 0
    for batch in table.pieces(
        table.latest(), [*dict.fromkeys([time_column, *columns])], conditions
    ):
        days.update(count_rows_by_day([batch[time_column]], zone))
        values.update(non_null_counts(batch, columns))
        rows += batch.num_rows
    return days, values, rows


def _missing_columns(lake: Lake, plan: IngestPlan) -> list[str]:
    """Returns the table's columns that are missing from the source or from any file."""
    source = plan.source
    omitted_columns = [
        name
        for name in source.given_columns
        if any(name not in rows.names and name not in rows.file.folders for rows in plan.todo)
    ]
    return [*undeclared_columns(lake.describe(source.table), source), *omitted_columns]


def range_conditions(source: Source, span: TimeRange) -> list[Condition]:
    """Returns filter conditions that select an event time range."""
    if span == ALL_TIME:
        return []
    start, end = span
    return [Condition(source.event_time, ">=", start), Condition(source.event_time, "<", end)]


def _outside_duplicate_remarks(source: Source, count: int) -> Iterator[Finding]:
    if count:
        yield Finding(
            "conflicting-rows",
            f"{count:,} of the new rows have the same {', '.join(source.id_columns)} as a row "
            "outside the range. Features use the duplicate that became available first",
            "To move a row, replace a range that covers both its old and new timestamps",
            subject=source.name,
        )


def _check_in_range(
    source: Source, span: TimeRange, batches: Iterator[pa.Table]
) -> Iterator[pa.Table]:
    start, end = span
    for rows in batches:
        times = rows.column(source.event_time).cast(pa.int64())
        is_outside = pc.or_(pc.less(times, start), pc.greater_equal(times, end))
        if pc.any(is_outside).as_py():
            time = rows.filter(is_outside).column(source.event_time)[0].as_py()
            raise BadInput(
                f"a row with {source.event_time} {time} is outside the range to replace",
                "Widen the range to cover all rows in the files, or remove the rows outside it. A "
                "date is a day in the zone of times=; for a UTC day, add Z.",
            )
        yield rows
