"""Runs a point-in-time join, in memory or in stages.

A source that has ``joins=`` is itself read with a join, so the caller says how to open tables.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import pyarrow as pa

from tondo.features.batch.bad_values import BadValueCounts
from tondo.features.batch.join import join_in_memory
from tondo.features.definitions.joined import sources_by_table
from tondo.features.definitions.plan import ServicePlan
from tondo.features.offline.joining.external_events import (
    TableOpener,
    build_scan_conditions,
    copy_external_events,
    query_time_span,
    recent_files,
)
from tondo.features.offline.joining.join_work import JoinJob
from tondo.features.offline.joining.snapshots import (
    columns_by_source,
    pin_snapshots,
    resolve_snapshots,
)
from tondo.features.offline.joining.spine import EVENT_TIME, PART_ROWS, spine_parts
from tondo.features.offline.joining.staged_join import (
    StageRunner,
    choose_bucket_count,
    refine_bucket_count,
    staged_join,
)
from tondo.features.offline.lake import Condition, Lake, with_manifest_cache
from tondo.features.offline.outputs import (
    check_output,
    remote_scratch_dir,
    sibling_scratch_dir,
    write_tables,
)
from tondo.features.offline.shuffle.exchange import ExchangePath
from tondo.features.offline.tables.event_files import EventFile, EventFiles, read_files
from tondo.features.reading.arrow_files import row_count
from tondo.features.reading.files import list_data_files
from tondo.features.system.progress import ProgressCallback

IN_MEMORY_ROWS = 500_000
"""The maximum number of events for an in-memory join. Larger joins run in stages."""
MAX_IN_MEMORY_SPINE_ROWS = 1_000_000
"""The maximum number of spine rows for an in-memory join."""
MAX_THREADS = 8
"""The maximum number of concurrent tasks per process, which limits memory use."""
_EVENTS_PER_ROW = 4


@dataclass(frozen=True, slots=True)
class JoinReport:
    """A join's output, the snapshots that it read, and its counts of errors and NaNs."""

    out: str
    rows: int
    seconds: float
    snapshots: Mapping[str, int]
    bad_values: BadValueCounts = field(default_factory=BadValueCounts)


def join_local(
    open_table: TableOpener,
    plan: ServicePlan,
    lake: Lake,
    spine: pa.Table | str | Path,
    out: str | Path,
    *,
    progress: ProgressCallback | None = None,
    **options: Any,
) -> JoinReport:
    """Runs a point-in-time join in this process. See ``Join`` for the ``options``."""
    thread_count = local_threads()
    runner = thread_runner(progress, thread_count)
    return run_join(
        open_table, plan, lake, spine, Path(out), runner, thread_count, small_tasks=True, **options
    )


def run_join(
    open_table: TableOpener,
    plan: ServicePlan,
    lake: Lake,
    spine: pa.Table | str | Path,
    out: Path,
    run: StageRunner,
    workers: int,
    *,
    time_column: str = EVENT_TIME,
    inclusive: bool = False,
    snapshots: Mapping[str, int] | None = None,
    exchange: str = "",
    always_staged: bool = False,
    task_rows: int | None = None,
    small_tasks: bool = False,
) -> JoinReport:
    """Joins a spine in memory if it is small, and otherwise in stages executed by ``run``.

    Tasks exchange files next to the output. If they do not share that disk, pass an object storage
    URL as ``exchange``. A smaller ``task_rows`` trades speed for memory. ``small_tasks`` is faster
    if ``run`` starts a task at almost no cost.
    """
    start_time = time.monotonic()
    check_output(out)
    lake = with_manifest_cache(lake)
    snapshot_ids = resolve_snapshots(plan, lake, snapshots)
    bad_values = BadValueCounts()
    with pin_snapshots(lake, snapshot_ids), ExitStack() as stack:

        def scratch_folder() -> ExchangePath:
            if exchange:
                return stack.enter_context(remote_scratch_dir(exchange))
            return stack.enter_context(sibling_scratch_dir(out))

        external_files = copy_external_events(
            open_table, plan, lake, snapshot_ids, spine, time_column, inclusive, run, scratch_folder
        )
        files_by_source = list_source_files(plan, lake, snapshot_ids, external_files)
        event_count, spine_count = _count_events(files_by_source), _count_spine_rows(spine)
        # A few rows often need only recent events. Finding that out takes a pass over the spine.
        if (
            files_by_source
            and spine_count
            and event_count > max(IN_MEMORY_ROWS, _EVENTS_PER_ROW * spine_count)
            and (span := query_time_span(spine, plan, time_column, plan.lag))
        ):
            for name in files_by_source.keys() - external_files.keys():
                source = (views := plan.views_of(name))[0].view.source
                table, snapshot = open_table(source, lake, snapshot_ids), snapshot_ids[source.table]
                list_files = partial(_list_files, lake, source.table, snapshot)
                files = recent_files(table, snapshot, views, span, inclusive, list_files)
                files_by_source[name] = external_files[name] = files
            event_count = _count_events(files_by_source)
        is_small = event_count <= IN_MEMORY_ROWS and spine_count <= MAX_IN_MEMORY_SPINE_ROWS
        if files_by_source is None or (is_small and not always_staged):
            rows = pa.concat_tables(spine_parts(spine, plan, time_column))
            joined_table = join_table(
                open_table,
                plan,
                lake,
                rows,
                time_column=time_column,
                inclusive=inclusive,
                snapshots=snapshot_ids,
                outside=external_files,
                bad=bad_values,
            )
            starts = range(0, joined_table.num_rows or 1, PART_ROWS)
            count = write_tables(out, (joined_table.slice(start, PART_ROWS) for start in starts))
        else:
            row_total = max(event_count, spine_count)
            buckets = choose_bucket_count(row_total, workers, task_rows)
            if small_tasks:
                buckets = refine_bucket_count(buckets, row_total, plan, files_by_source)
            job = JoinJob(plan, time_column, inclusive, scratch_folder(), buckets, task_rows)
            count = staged_join(job, spine, files_by_source, out, run, bad_values)
    return JoinReport(str(out), count, time.monotonic() - start_time, snapshot_ids, bad_values)


def join_table(
    open_table: TableOpener,
    plan: ServicePlan,
    lake: Lake,
    spine: pa.Table,
    *,
    time_column: str = EVENT_TIME,
    inclusive: bool = False,
    snapshots: Mapping[str, int] | None = None,
    outside: Mapping[str, EventFiles] | None = None,
    bad: BadValueCounts | None = None,
) -> pa.Table:
    """Runs a point-in-time join in memory and returns the result.

    ``outside`` maps sources to files with all the events needed. Errors and NaNs are counted in
    ``bad``.
    """
    snapshot_ids, external_files = resolve_snapshots(plan, lake, snapshots), outside or {}
    span = query_time_span(spine, plan, time_column, plan.lag)
    events = {}
    for name, (source, columns) in columns_by_source(plan).items():
        if name in external_files:
            events[name] = read_files(external_files[name].files, source, columns)
        else:
            conditions = build_scan_conditions(plan.views_of(name), span, inclusive)
            events[name] = open_table(source, lake, snapshot_ids).scan(
                snapshot_ids[source.table], columns, conditions
            )
    return join_in_memory(plan, events, spine, time_column, inclusive, bad)


def list_source_files(
    plan: ServicePlan,
    lake: Lake,
    snapshots: Mapping[str, int],
    external_files: Mapping[str, EventFiles],
) -> dict[str, EventFiles] | None:
    """Returns each source's data files, or None for a lake without files.

    ``external_files`` maps external sources to their copied files.
    """
    if not hasattr(lake, "files"):
        return None
    return {
        name: external_files.get(name) or _list_files(lake, source.table, snapshots[source.table])
        for name, (source, _) in columns_by_source(plan).items()
    }


def _list_files(
    lake: Any, table: str, snapshot: int, where: Sequence[Condition] = ()
) -> EventFiles:
    files = lake.files(table, snapshot=snapshot, where=where) if snapshot else []
    spec = lake.describe(table).spec
    events = tuple(EventFile(file.path, file.rows, file.bucket) for file in files)
    return EventFiles(events, spec.bucket_by, spec.buckets)


def count_join_rows(plan: ServicePlan, lake: Lake, spine: pa.Table | str | Path) -> int:
    """Counts the spine rows and lake events that a join reads."""
    tables = sources_by_table(columns_by_source(plan)).keys() & {*lake.tables()}
    return _count_spine_rows(spine) + sum(lake.describe(table).rows for table in tables)


def _count_events(files_by_source: Mapping[str, EventFiles] | None) -> int:
    return sum(files.rows for files in (files_by_source or {}).values())


def _count_spine_rows(spine: pa.Table | str | Path) -> int:
    """Returns the spine's row count. Text files count as 0, since their size is unknown."""
    if isinstance(spine, pa.Table):
        return int(spine.num_rows)
    return sum(row_count(file) for file in list_data_files([spine]))


def local_threads() -> int:
    """Returns how many tasks this process runs at once."""
    return int(min(pa.cpu_count(), MAX_THREADS))


def thread_runner(
    progress: ProgressCallback | None = None, threads: int = 1, job: str = "join"
) -> StageRunner:
    """Returns a runner that uses threads, since NumPy and Arrow release the GIL."""

    def run[Work, Result](
        stage: str, task: Callable[[Work], Result], work: Sequence[Work]
    ) -> list[Result]:
        results = []
        with ThreadPoolExecutor(threads) as pool:
            for completed_count, result in enumerate(pool.map(task, work), 1):
                results.append(result)
                if progress is not None:
                    progress(f"{job} {stage}", completed_count, len(work))
        return results

    return run
