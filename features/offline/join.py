"""The point-in-time join: adds features from the lake to the rows of a spine."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

import pyarrow as pa

from tondo.features.batch.bad_values import BadValues
from tondo.features.batch.join import join_in_memory
from tondo.features.definitions.joined import sources_behind
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.events import EventFile, EventFiles, events_of, read_files
from tondo.features.offline.exchange import Place
from tondo.features.offline.join_work import Job
from tondo.features.offline.lake import Lake
from tondo.features.offline.outputs import check_output, scratch_at, scratch_beside, write_tables
from tondo.features.offline.outside_events import conditions_for, copy_outside, span_of
from tondo.features.offline.spine import EVENT_TIME, PART_ROWS, spine_parts
from tondo.features.offline.staged_join import Result, Runner, Work, bucket_count, staged_join
from tondo.features.reading.arrow_files import row_count
from tondo.features.reading.files import data_files
from tondo.features.system.progress import Advance
from tondo.features.values.naming import is_lake_table

IN_MEMORY_ROWS = 500_000
"""The most events that a join loads at once; with more it works in stages."""
MOST_SPINE = 1_000_000
"""The most rows of a spine that a join loads at once."""
MOST_THREADS = 8
"""The most tasks at once in one process: each needs memory. A cluster can run more."""


@dataclass(frozen=True, slots=True)
class JoinReport:
    """What a join wrote, the snapshot of every table that it read, and its errors and NaN."""

    out: str
    rows: int
    seconds: float
    snapshots: Mapping[str, int]
    bad_values: BadValues = field(default_factory=BadValues)


class Join(Protocol):
    """A point-in-time join with one lake, in this process or on Ray."""

    def __call__(
        self,
        plan: ServicePlan,
        spine: pa.Table | str | Path,
        out: str | Path,
        *,
        time_column: str = EVENT_TIME,
        inclusive: bool = False,
        snapshots: Mapping[str, int] | None = None,
    ) -> JoinReport:
        """Joins a spine: a table, or a Parquet, CSV or NDJSON file.

        ``out`` (.parquet, .arrow or .csv) gets the spine's columns and rows, in order, and one
        column ``view__feature`` per feature. ``snapshots`` maps tables to the snapshots to read, by
        default the latest. Raises BadInput, NotFound or Unavailable, and then leaves ``out`` as it
        was.
        """
        ...


def local_join(lake: Lake, progress: Advance | None = None, as_of: int | None = None) -> Join:
    """A join in this process, with the lake as it is, or as it was at ``as_of`` (UTC µs)."""

    def join(
        plan: ServicePlan, spine: pa.Table | str | Path, out: str | Path, **options: Any
    ) -> JoinReport:
        if as_of is not None:
            options["snapshots"] = snapshots_as_of(plan, lake, as_of)
        return join_local(plan, lake, spine, out, progress=progress, **options)

    return join


def join_local(
    plan: ServicePlan,
    lake: Lake,
    spine: pa.Table | str | Path,
    out: str | Path,
    *,
    progress: Advance | None = None,
    **options: Any,
) -> JoinReport:
    """Joins a spine in this process, without Ray; the ``options`` are those of ``Join``."""
    threads = min(pa.cpu_count(), MOST_THREADS)
    run = in_this_process(progress, threads)
    return run_join(plan, lake, spine, Path(out), run, threads, **options)


def run_join(
    plan: ServicePlan,
    lake: Lake,
    spine: pa.Table | str | Path,
    out: Path,
    run: Runner,
    workers: int,
    *,
    time_column: str = EVENT_TIME,
    inclusive: bool = False,
    snapshots: Mapping[str, int] | None = None,
    exchange: str = "",
    always_staged: bool = False,
) -> JoinReport:
    """Joins a spine in stages, whose tasks ``run`` runs, or at once in memory if it is small.

    The tasks exchange files beside the output or, if they do not share its disk, at the address
    ``exchange`` on a storage.
    """
    started = time.monotonic()
    check_output(out)
    read = read_snapshots(plan, lake, snapshots)
    bad = BadValues()
    with held(lake, read), ExitStack() as stack:

        def scratch() -> Place:
            if exchange:
                return stack.enter_context(scratch_at(exchange))
            return stack.enter_context(scratch_beside(out))

        outside = copy_outside(plan, lake, read, spine, time_column, inclusive, run, scratch)
        sources = files_of(plan, lake, read, outside)
        events = sum(files.rows for files in sources.values()) if sources else 0
        is_small = events <= IN_MEMORY_ROWS and _spine_rows(spine) <= MOST_SPINE
        if sources is None or (is_small and not always_staged):
            rows = pa.concat_tables(spine_parts(spine, plan, time_column))
            joined = join_table(
                plan,
                lake,
                rows,
                time_column=time_column,
                inclusive=inclusive,
                snapshots=read,
                outside=outside,
                bad=bad,
            )
            starts = range(0, joined.num_rows or 1, PART_ROWS)
            count = write_tables(out, (joined.slice(start, PART_ROWS) for start in starts))
        else:
            buckets = bucket_count(max(events, _spine_rows(spine)), workers)
            job = Job(plan, time_column, inclusive, scratch(), buckets)
            count = staged_join(job, spine, sources, out, run, bad)
    return JoinReport(str(out), count, time.monotonic() - started, read, bad)


def join_table(
    plan: ServicePlan,
    lake: Lake,
    spine: pa.Table,
    *,
    time_column: str = EVENT_TIME,
    inclusive: bool = False,
    snapshots: Mapping[str, int] | None = None,
    outside: Mapping[str, EventFiles] | None = None,
    bad: BadValues | None = None,
) -> pa.Table:
    """The same join in memory, for spines and sources that fit.

    ``outside`` has the events that were already copied from elsewhere, by source. Errors and NaN
    are counted in ``bad``.
    """
    read, copies = read_snapshots(plan, lake, snapshots), outside or {}
    span = span_of(spine, plan, time_column, plan.lag)
    events = {}
    for name, (source, columns) in columns_read(plan).items():
        if name in copies:
            events[name] = read_files(copies[name].files, source, columns)
        else:
            where = conditions_for(plan.views_of(name), span, inclusive)
            events[name] = events_of(source, lake, read).scan(read[source.table], columns, where)
    return join_in_memory(plan, events, spine, time_column, inclusive, bad)


def columns_read(plan: ServicePlan) -> dict[str, tuple[Source, list[str]]]:
    """Each source by its name, with the columns that the plan's views need."""
    read: dict[str, tuple[Source, list[str]]] = {}
    for view in plan.views:
        source = view.view.source
        _, columns = read.setdefault(source.name, (source, []))
        columns += [name for name in view.source_columns if name not in columns]
    return read


def read_snapshots(
    plan: ServicePlan, lake: Lake, snapshots: Mapping[str, int] | None = None
) -> dict[str, int]:
    """The snapshot to read of every table: from ``snapshots``, else the latest (0 if it is empty).

    Raises NotFound for a missing table, with a hint to ingest it.
    """
    sources = sources_behind(columns_read(plan))
    if snapshots is not None:
        return {table: snapshots[table] for table in sources}
    return {table: events_of(source, lake).latest() for table, source in sources.items()}


def snapshots_as_of(plan: ServicePlan, lake: Lake, moment: int) -> dict[str, int]:
    """The snapshot of every table that was the latest at a time (UTC µs); 0 if there was none yet.

    Raises NotFound for a missing table or a snapshot that was removed.
    """
    sources = sources_behind(columns_read(plan))
    return {table: events_of(source, lake).as_of(moment) for table, source in sources.items()}


@contextmanager
def held(lake: Lake, snapshots: Mapping[str, int]) -> Iterator[None]:
    """Keeps the lake's snapshots, by table, from being removed while they are read."""
    with ExitStack() as readers:
        for table, snapshot in snapshots.items():
            if is_lake_table(table):
                readers.enter_context(lake.reading(table, snapshot))
        yield


def files_of(
    plan: ServicePlan, lake: Lake, snapshots: Mapping[str, int], outside: Mapping[str, EventFiles]
) -> dict[str, EventFiles] | None:
    """The data files of every source of a plan, or None for a lake without files.

    ``outside`` has those that were copied from elsewhere, by source.
    """
    list_files = getattr(lake, "files", None)
    if list_files is None:
        return None
    sources = dict(outside)
    for name, (source, _) in columns_read(plan).items():
        if name not in outside:
            snapshot = snapshots[source.table]
            files = list_files(source.table, snapshot=snapshot) if snapshot else []
            spec = lake.describe(source.table).spec
            events = tuple(EventFile(file.path, file.rows, file.bucket) for file in files)
            sources[name] = EventFiles(events, spec.bucket_by, spec.buckets)
    return sources


def rows_to_join(plan: ServicePlan, lake: Lake, spine: pa.Table | str | Path) -> int:
    """How many rows a join reads: those of the spine, and the events of the plan's lake tables."""
    tables = sources_behind(columns_read(plan)).keys() & {*lake.tables()}
    return _spine_rows(spine) + sum(lake.describe(table).rows for table in tables)


def _spine_rows(spine: pa.Table | str | Path) -> int:
    """The number of rows, or 0 for text files, which do not record it."""
    if isinstance(spine, pa.Table):
        return int(spine.num_rows)
    return sum(row_count(file) for file in data_files([spine]))


def in_this_process(progress: Advance | None = None, threads: int = 1, job: str = "join") -> Runner:
    """Runs the tasks of a stage in threads: NumPy and Arrow release the interpreter lock."""

    def run(stage: str, task: Callable[[Work], Result], work: Sequence[Work]) -> list[Result]:
        results = []
        with ThreadPoolExecutor(threads) as pool:
            for done, result in enumerate(pool.map(task, work), 1):
                results.append(result)
                if progress is not None:
                    progress(f"{job} {stage}", done, len(work))
        return results

    return run
