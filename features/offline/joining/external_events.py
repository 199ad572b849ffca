"""Copies external tables and joined events into a join's scratch space.

Only the required columns and time range are read, and only once. A join therefore sees a consistent
state of each table, even if a database changes while it runs.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.batch.join import spine_column
from tondo.features.batch.order import run_starts
from tondo.features.definitions.joined import join_plan
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.joining.repeated_ids import ReadBatches, RecentIds, read_needed_events
from tondo.features.offline.joining.spine import spine_parts
from tondo.features.offline.joining.staged_join import StageRunner
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.offline.shuffle.exchange import ExchangePath
from tondo.features.offline.stored_events import EventTable
from tondo.features.offline.tables.event_files import EventFile, EventFiles
from tondo.features.system.lake_files import is_local, resolve_file_system
from tondo.features.values.distinct import sorted_distinct

type TableOpener = Callable[[Source, Lake, Mapping[str, int]], EventTable]
"""Opens a source's events, given the snapshots of the tables that it joins."""
type TimeSpan = tuple[int, int]
"""The earliest and latest time, in UTC µs."""
_ROWS_PER_FILE = 500_000
"""The approximate number of rows per file. A join task loads a whole file."""


@dataclass(frozen=True, slots=True)
class ExternalCopyTask:
    """The rows and columns to copy from an external table, and the target folder.

    See ``read_needed_events`` for ``start`` and ``tie_columns``.
    """

    source: Source
    read: ReadBatches
    columns: tuple[str, ...]
    where: tuple[Condition, ...]
    folder: str
    start: int | None = None
    tie_columns: frozenset[str] = frozenset()

    def batches(self) -> Iterator[pa.Table]:
        """Yields the rows to copy."""
        return read_needed_events(
            self.read, self.source, self.columns, self.where, self.start, self.tie_columns
        )


def copy_external_events(
    open_table: TableOpener,
    plan: ServicePlan,
    lake: Lake,
    snapshots: Mapping[str, int],
    spine: pa.Table | str | Path,
    time_column: str,
    inclusive: bool,
    runner: StageRunner,
    get_scratch: Callable[[], ExchangePath],
) -> dict[str, EventFiles]:
    """Copies external and joined events to ``get_scratch()``. Returns the files by source."""
    external_tasks, joined_tasks = list[ExternalCopyTask](), list[ExternalCopyTask]()
    sources = {view.view.source.name: view.view.source for view in plan.views}
    for name, source in sources.items():
        views = plan.views_of(name)
        columns = tuple(dict.fromkeys(c for view in views for c in view.source_columns))
        is_joined = join_plan(source, columns) is not None
        if is_joined or source.at is not None:
            span = query_time_span(spine, plan, time_column, plan.lag)
            conditions = tuple(build_scan_conditions(views, span, inclusive))
            needs_lake = is_joined or source.is_hybrid
            table = (
                open_table(source, lake, snapshots) if needs_lake else open_external(source, lake)
            )
            read = partial(table.pieces, snapshots[source.table])
            task = ExternalCopyTask(source, read, columns, conditions, f"{get_scratch()}/{name}")
            if span is None:  # no table can check the empty range
                task = replace(task, where=(*conditions, Condition(source.event_time, "<", 0)))
            elif source.at is not None and source.id_columns:
                task = _narrow_by_ids(task, views, span)
            (joined_tasks if needs_lake else external_tasks).append(task)
    copies = (
        runner("read tables outside", copy_external_table, external_tasks) if external_tasks else []
    )
    for task in joined_tasks:  # here, because only this process has the lake
        batches = task.batches()
        spec = lake.describe(task.source.table).spec if task.source.at is None else None
        if spec is not None and spec.bucket_by in task.columns:
            copies.append(write_files(batches, task.folder, spec.bucket_by, spec.buckets))
        else:
            copies.append(write_files(batches, task.folder))
    return dict(
        zip([task.source.name for task in (*external_tasks, *joined_tasks)], copies, strict=True)
    )


def copy_external_table(task: ExternalCopyTask) -> EventFiles:
    """Copies the selected part of an external table to Parquet files."""
    return write_files(task.batches(), task.folder)


def _narrow_by_ids(
    task: ExternalCopyTask, views: Sequence[ViewPlan], span: TimeSpan
) -> ExternalCopyTask:
    used = {n for v in views for n in (*v.view.columns_read(v.aggregations), *v.matching_columns)}
    used.update(task.source.lateness_columns)
    has_start = any(each.operator == ">=" for each in task.where)
    return replace(
        task,
        start=None if has_start else _earliest_event_time(views, span[0]),
        tie_columns=frozenset(() if task.source.has_facts else task.columns) - used,
    )


def write_files(
    batches: Iterable[pa.Table], location: str, bucket_by: str | None = None, buckets: int = 0
) -> EventFiles:
    """Streams batches into Parquet files under ``location``.

    With ``bucket_by``, each file holds a single bucket, so that a join can read it in place.
    """
    filesystem, folder = resolve_file_system(location)
    filesystem.create_dir(folder)
    files, writer = list[EventFile](), None
    try:
        for bucket, rows in _split_by_bucket(batches, bucket_by, buckets):
            if writer is None or files[-1].rows >= _ROWS_PER_FILE or files[-1].bucket != bucket:
                if writer is not None:
                    writer.close()
                name = f"{len(files)}.parquet"
                writer = pq.ParquetWriter(
                    f"{folder}/{name}",
                    rows.schema,
                    compression=_choose_compression(rows.schema, location),
                    filesystem=filesystem,
                    use_dictionary=False,  # not worth it for a file that is read once
                    write_statistics=False,
                )
                files.append(EventFile(f"{location}/{name}", 0, bucket))
            writer.write_table(rows)
            files[-1] = EventFile(files[-1].path, files[-1].rows + rows.num_rows, bucket)
    finally:
        if writer is not None:
            writer.close()
    return EventFiles(tuple(files), bucket_by, buckets)


def _choose_compression(schema: pa.Schema, location: str) -> str:
    """Skips compression for numbers on a local disk, where it costs more time than it saves."""
    has_only_numbers = all(pa.types.is_primitive(field.type) for field in schema)
    return "none" if has_only_numbers and is_local(location) else "lz4"


def _split_by_bucket(
    batches: Iterable[pa.Table], bucket_by: str | None, buckets: int
) -> Iterator[tuple[int | None, pa.Table]]:
    for rows in batches:
        if bucket_by is None or not rows.num_rows:
            yield None, rows
            continue
        bucket_ids = assign_buckets(rows.select([bucket_by]), buckets)
        starts = run_starts(bucket_ids).tolist()
        if len(starts) <= buckets:  # as usual, since a table is read bucket by bucket
            for start, end in itertools.pairwise([*starts, rows.num_rows]):
                yield int(bucket_ids[start]), rows.slice(start, end - start)
        else:
            for bucket in sorted_distinct(bucket_ids).tolist():
                yield bucket, rows.filter(pa.array(bucket_ids == bucket))


def query_time_span(
    spine: pa.Table | str | Path, plan: ServicePlan, time_column: str, lag: int = 0
) -> TimeSpan | None:
    """Returns the range of a spine's query times minus ``lag`` µs, or None if it has none."""
    minimums, maximums = [], []
    for part in spine_parts(spine, plan, time_column):
        bounds = pc.min_max(spine_column(part, time_column, "time").cast(pa.int64())).as_py()
        if bounds["min"] is not None:
            minimums.append(bounds["min"])
            maximums.append(bounds["max"])
    return (min(minimums) - lag, max(maximums) - lag) if minimums else None


def build_scan_conditions(
    views: Iterable[ViewPlan], span: TimeSpan | None, inclusive: bool
) -> list[Condition]:
    """Returns scan conditions that select every event needed by one source's views.

    Rows that may share an event id with a needed one have to be read too, because the first of them
    decides whether the others count. So do rows that a later event may refer to.
    """
    views = list(views)
    source, operator = views[0].view.source, "<=" if inclusive else "<"
    if span is None:
        return [Condition(source.event_time, "in", [])]
    start, end = span
    availability_filter = Condition(source.available_at, operator, end)
    margin = _age_of_copies(source)
    if margin is None or any(v.view.needs_history(v.aggregations) for v in views):
        return [availability_filter]
    conditions = [availability_filter]
    if source.event_time != source.available_at:
        conditions.append(Condition(source.event_time, operator, end))
    if (earliest := _earliest_event_time(views, start)) is not None:
        conditions.append(Condition(source.event_time, ">=", earliest - margin))
    return conditions


def recent_files(
    table: EventTable,
    snapshot: int,
    views: Sequence[ViewPlan],
    span: TimeSpan,
    inclusive: bool,
    list_files: Callable[[Sequence[Condition]], EventFiles],
) -> EventFiles:
    """Lists the files of a lake table that have the events which one source's views need."""
    source, where = views[0].view.source, build_scan_conditions(views, span, inclusive)
    files, start = list_files(where), _earliest_event_time(views, span[0])
    if start is None or _age_of_copies(source) is not None:
        return files
    recent = list_files([*where, Condition(source.event_time, ">=", start)])
    if 2 * recent.rows > files.rows:  # reading the ids first would cost more than it saves
        return files
    ids = RecentIds(partial(table.pieces, snapshot), source, where, start)
    if (first_time := ids.first_copy_time(by_range=True)) == start:
        return recent
    return list_files([*where, Condition(source.event_time, ">=", first_time)])


def external_ranges(
    plans: Iterable[ServicePlan],
    spine: pa.Table | str | Path,
    time_column: str,
    *,
    includes_lake: bool = False,
) -> dict[str, list[Condition]]:
    """Returns the event times that joins needed, for each external table with only windows on it.

    The checks after a join read these, since the whole table may be far larger.
    """
    spans, unbounded = defaultdict[Source, list[TimeSpan]](list), set[str]()
    for plan in plans:
        views = [each for each in plan.views if includes_lake or each.view.source.at is not None]
        if not views or (span := query_time_span(spine, plan, time_column, plan.lag)) is None:
            continue
        for view in views:
            if (start := _earliest_event_time([view], span[0])) is None:
                unbounded.add(view.view.source.name)
            else:
                spans[view.view.source].append((start, span[1]))
    return {
        source.name: [
            Condition(source.event_time, ">=", min(start for start, _ in ranges)),
            Condition(source.event_time, "<", max(end for _, end in ranges) + 1),
        ]
        for source, ranges in spans.items()
        if source.name not in unbounded
    }


def _age_of_copies(source: Source) -> int | None:
    """Returns how much older (µs) a row can be than one that it makes a duplicate, if limited."""
    if source.event_id is None or source.event_time in source.id_columns:
        return 0
    return source.duplicate_window if source.event_time == source.available_at else None


def _earliest_event_time(views: Sequence[ViewPlan], query_time: int) -> int | None:
    """Returns the start of the longest window, or None if events of any age may matter."""
    if any(view.view.needs_history(view.aggregations) for view in views):
        return None
    starts = [
        each.earliest_event_time(query_time, view.view.hop)
        for view in views
        for each in view.aggregations.values()
    ]
    return None if None in starts else min((t for t in starts if t is not None), default=None)
