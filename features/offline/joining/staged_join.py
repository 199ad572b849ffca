"""An out-of-core point-in-time join that runs in three stages connected by files.

1. *exchange*: Every part of the spine and every chunk of a source's files is split once into
   buckets by entity key. Of the spine, only keys, times and row numbers are exchanged. The files of
   a table that is already bucketed by that key are read in place. If a source declares an event id,
   repeated events are found first.
2. *bucket*: For every view and bucket, the kernel computes the features as of each row and splits
   them by part of the spine. A bucket that is too large for one task is divided among several.
3. *part*: The features of all views are joined to the spine's own columns, in its order.

If keys come from other features, the spine passes through stages 1 and 2 once per round of lookups.

No process loads a whole table. The caller runs the tasks in this process or on Ray.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Protocol

import numpy as np
import pyarrow as pa

from tondo.features.algebra.entity_keys import event_keys, keys_to_table, lookup_keys
from tondo.features.batch.bad_values import BadValueCounts
from tondo.features.batch.join import (
    assemble_output_table,
    kernel_inputs,
    stored_features_table,
    with_computed_keys,
    with_key_errors,
)
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.definitions.plan import ServicePlan, ViewPlan, key_inputs_plan, lookup_rounds
from tondo.features.offline.joining.join_work import (
    BucketRange,
    EventChunk,
    IdBucket,
    IdChunk,
    JoinJob,
    event_partition_key,
    filter_time_range,
    find_duplicate_events,
    find_split_times,
    partition_by_id,
    read_task_events,
    split_task,
)
from tondo.features.offline.joining.spine import spine_parts
from tondo.features.offline.outputs import write_tables
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.offline.shuffle.exchange import read_partition, write_partitioned, write_parts
from tondo.features.offline.tables.event_files import EventFiles, group_event_files, read_files
from tondo.features.reading.batching import row_ranges
from tondo.features.system.lake_files import is_local
from tondo.features.user_code.failures import FailureExamples, collect_failures

TASK_ROWS = 1_000_000
"""The approximate number of events, or rows of the spine, that one task loads."""
_HOT_BUCKET_FACTOR = 2
"""A bucket with more than this many times ``TASK_ROWS`` events is divided among several tasks."""
MAX_BUCKETS = 256
_SMALL_TASK_ROWS = 125_000
_MAX_SMALL_BUCKETS = 32
"""Every task opens a file per spine part, which outweighs the gain from even more buckets."""
ROW_COLUMN = "__row"

_TasksByRole = Mapping[str, Sequence[BucketRange]]


class StageRunner(Protocol):
    """Executes a join stage by mapping a function over its work items."""

    def __call__[Work, Result](
        self, stage: str, task: Callable[[Work], Result], work: Sequence[Work]
    ) -> list[Result]:
        """Returns the results in the order of ``work``. ``stage`` is shown to users."""
        ...


def staged_join(
    job: JoinJob,
    spine: pa.Table | str | Path,
    sources: Mapping[str, EventFiles],
    out: Path,
    run: StageRunner,
    bad_values: BadValueCounts | None = None,
) -> int:
    """Runs an out-of-core join, writes the result to ``out`` and returns the row count.

    ``sources`` maps source names to data files. Errors and NaNs are counted in ``bad_values``.
    Raises BadInput if the spine does not match the plan.
    """
    if bad_values is not None:
        run = collecting_failures(run, bad_values.failures)
    # If tasks exchange files through object storage, only this process can access the spine file
    # and the output path. An in-memory spine is written here to avoid sending it to a task.
    io_runner = run if is_local(job.spine) else run_sequentially

    def write_spine(spine: pa.Table | str | Path) -> list[int]:
        return write_parts(job.spine, spine_parts(spine, job.plan, job.time_column))

    spine_runner = run_sequentially if isinstance(spine, pa.Table) else io_runner
    (rows,) = spine_runner("spine", write_spine, [spine])
    parts = range(len(rows))
    first_views, *later_rounds = lookup_rounds(job.plan)
    counts = run("exchange spine", partial(partition_spine, job, first_views, {}), parts)
    duplicate_files = _find_duplicate_rows(job, sources, run)
    job = replace(job, plan=_without_ids(job.plan))
    chunks = list(_event_chunks(job, sources, duplicate_files))
    chunk_rows = run("exchange events", partial(partition_events, job), chunks)
    chunks_with_counts = list(zip(chunks, chunk_rows, strict=True))
    roles = [view.role for view in job.plan.views]
    tasks_by_role, view_errors = dict[str, list[BucketRange]](), list[BadValueCounts]()
    for views in (first_views, *later_rounds):
        if views is not first_views:
            counts = run(
                "exchange keys", partial(partition_spine, job, views, tasks_by_role), parts
            )
        for view in views:
            files, index = sources[view.view.source.name], roles.index(view.role)
            ranges = _plan_bucket_tasks(
                job, index, counts, files, duplicate_files, chunks_with_counts
            )
            tasks_by_role[view.role] = _split_hot_buckets(ranges, run)
        tasks = [task for view in views for task in tasks_by_role[view.role]]
        view_errors += run("join bucket", join_bucket, tasks)
    request_errors = run("finish part", partial(assemble_part, job, tasks_by_role), parts)
    if bad_values is not None:
        bad_values.update(*view_errors, *request_errors)

    def write_output(path: Path) -> int:
        return write_tables(
            path, (read_partition([job.joined_part_path(part)], 0) for part in parts)
        )

    return io_runner("write", write_output, [out])[0]


def run_sequentially[Work, Result](
    stage: str, task: Callable[[Work], Result], work: Sequence[Work]
) -> list[Result]:
    """A ``StageRunner`` that runs tasks sequentially in this process."""
    return [task(item) for item in work]


def collecting[Record](
    run: StageRunner,
    collect: Callable[[], AbstractContextManager[Record]],
    merge: Callable[[Record], None],
) -> StageRunner:
    """Returns a runner that runs each task inside ``collect``, and merges what that recorded."""

    def run_stage[Work, Result](
        stage: str, task: Callable[[Work], Result], work: Sequence[Work]
    ) -> list[Result]:
        outcomes = run(stage, partial(_run_collecting, collect, task), work)
        for _, record in outcomes:
            merge(record)
        return [result for result, _ in outcomes]

    return run_stage


def collecting_failures(run: StageRunner, failures: FailureExamples) -> StageRunner:
    """Returns a runner that adds the function failures of its tasks to ``failures``."""
    return collecting(run, collect_failures, lambda new: failures.update(new | failures))


def _run_collecting[Work, Result, Record](
    collect: Callable[[], AbstractContextManager[Record]],
    task: Callable[[Work], Result],
    work: Work,
) -> tuple[Result, Record]:
    with collect() as record:
        return task(work), record


def choose_bucket_count(row_count: int, workers: int, task_rows: int | None = None) -> int:
    """Chooses a bucket count that uses all workers and targets ``task_rows`` per task.

    It is a power of two, so that it divides the number of buckets of a table.
    """
    task_count = max(workers, -(-row_count // (task_rows or TASK_ROWS)))
    return min(MAX_BUCKETS, 1 << (task_count - 1).bit_length())


def refine_bucket_count(
    bucket_count: int, row_count: int, plan: ServicePlan, sources: Mapping[str, EventFiles]
) -> int:
    """Raises a bucket count for runners whose tasks start at almost no cost, such as threads.

    Small tasks work within the CPU cache and reuse each other's memory. A table that could be read
    in place with ``bucket_count`` buckets still can.
    """
    count = min(choose_bucket_count(row_count, 1, _SMALL_TASK_ROWS), _MAX_SMALL_BUCKETS)
    for view in plan.views:
        files = sources[view.view.source.name]
        if files.is_bucketed_for(view, bucket_count):
            count = math.gcd(count, files.buckets)
    return max(bucket_count, count)


def partition_spine(
    job: JoinJob, views: Sequence[ViewPlan], tasks_by_role: _TasksByRole, part: int
) -> dict[str, list[int]]:
    """Partitions a spine part by entity key. Returns row counts per role and bucket.

    ``tasks_by_role`` are the finished tasks of earlier rounds, whose features the keys may read.
    """
    inputs = (key_inputs_plan(job.plan, v.role) for v in views if job.plan.keys_of(v.role))
    input_tasks = {view.role: tasks_by_role[view.role] for each in inputs for view in each.views}
    spine, stored_features = read_partition([job.spine], part), _read_stored(input_tasks, part)
    spine = with_computed_keys(job.plan, views, spine, job.time_column, stored_features)
    counts: dict[str, list[int]] = {}
    for view in views:
        if (path := job.part_keys_path(view, part)) not in counts:
            keys = kernel_inputs(job.plan, view, spine, job.time_column, job.inclusive)
            bucket_ids = assign_buckets(keys_to_table(lookup_keys(view, keys)), job.buckets)
            keys = keys.append_column(ROW_COLUMN, pa.array(np.arange(spine.num_rows)))
            counts[path] = write_partitioned(path, keys, bucket_ids, job.buckets)
    return {view.role: counts[job.part_keys_path(view, part)] for view in views}


def partition_events(job: JoinJob, task: EventChunk) -> list[int]:
    """Partitions a chunk of events by entity key. Returns the row count per bucket."""
    events = read_files(task.files, task.view.view.source, task.columns, task.repeated)
    bucket_ids = assign_buckets(keys_to_table(event_keys(task.view.view, events)), job.buckets)
    path = job.chunk_events_path(task.view, task.chunk)
    return write_partitioned(path, events, bucket_ids, job.buckets)


def join_bucket(task: BucketRange) -> BadValueCounts:
    """Computes a view's features for one bucket and partitions the results by spine part."""
    job, view = task.job, task.view
    spines = [read_partition([job.part_keys_path(view, part)], task.bucket) for part in task.parts]
    if task.share is not None:
        span = (task.share.start, task.share.end)
        spines = [filter_time_range(spine, AS_OF_COLUMN, *span) for spine in spines]
    spine = pa.concat_tables(spines).combine_chunks()
    keys, plan = spine.drop_columns([ROW_COLUMN]), job.plan
    features = features_as_of(
        view, read_task_events(task), keys, inclusive=job.inclusive, lag=plan.lag, delay=plan.delay
    )
    features = with_key_errors(view, features, keys)
    results = stored_features_table(job.plan, view, features).append_column(
        ROW_COLUMN, spine.column(ROW_COLUMN)
    )
    starts = itertools.accumulate((table.num_rows for table in spines), initial=0)
    slices = (results.slice(start, t.num_rows) for start, t in zip(starts, spines, strict=False))
    write_parts(task.result, slices)
    bad_values = BadValueCounts()
    bad_values.count(view.role, features)
    return bad_values


def assemble_part(job: JoinJob, tasks_by_role: _TasksByRole, part: int) -> BadValueCounts:
    """Assembles a spine part's stored features and computes its request features.

    ``tasks_by_role`` are the tasks of stage 2. Returns the bad values of the request views.
    """
    stored_features = _read_stored(tasks_by_role, part)
    bad_values = BadValueCounts()
    joined_table = assemble_output_table(
        job.plan, read_partition([job.spine], part), job.time_column, stored_features, bad_values
    )
    write_parts(job.joined_part_path(part), [joined_table])
    return bad_values


def _read_stored(tasks_by_role: _TasksByRole, part: int) -> dict[str, pa.Table]:
    """Returns each role's features for a spine part, in spine order."""
    return {
        role: _sort_by_row(_read_features(part, tasks)).drop_columns([ROW_COLUMN])
        for role, tasks in tasks_by_role.items()
    }


def _read_features(part: int, ranges: Sequence[BucketRange]) -> pa.Table:
    """Collects a view's computed features for one spine part from all buckets."""
    bucket_tables: list[pa.Table] = []
    ranges = [task for task in ranges if part in task.parts]
    for _, tasks in itertools.groupby(ranges, key=lambda task: task.bucket):
        tables: dict[tuple[str, ...], list[pa.Table]] = {}
        for task in tasks:
            features = () if task.share is None else task.share.features
            results = read_partition([task.result], part - task.parts.start)
            tables.setdefault(features, []).append(results)
        merged_table = _merge_columns([pa.concat_tables(results) for results in tables.values()])
        bucket_tables.append(
            merged_table.select(bucket_tables[0].column_names) if bucket_tables else merged_table
        )
    return pa.concat_tables(bucket_tables)


def _merge_columns(tables: Sequence[pa.Table]) -> pa.Table:
    """Combines the columns of tables that have the same rows, aligned by row number."""
    if len(tables) == 1:
        return tables[0]
    merged_table, *other_tables = (_sort_by_row(table) for table in tables)
    for table in other_tables:
        for name in table.drop_columns([ROW_COLUMN]).column_names:
            merged_table = merged_table.append_column(name, table.column(name))
    return merged_table


def _sort_by_row(rows: pa.Table) -> pa.Table:
    """Restores the spine's original row order. Row numbers are distinct, but may have gaps."""
    row_numbers = rows.column(ROW_COLUMN).to_numpy()
    positions = np.full(row_numbers.max(initial=-1) + 1, -1)
    positions[row_numbers] = np.arange(len(row_numbers))
    return rows.take(pa.array(positions[positions >= 0]))


def _find_duplicate_rows(
    job: JoinJob, sources: Mapping[str, EventFiles], run: StageRunner
) -> dict[str, tuple[str, ...]]:
    """Finds duplicate events. Returns the files listing their row numbers, by source."""
    chunks, buckets = list[IdChunk](), list[IdBucket]()
    sources_by_name = {view.view.source.name: view.view.source for view in job.plan.views}
    for name, source in sources_by_name.items():
        if source.event_id is not None:
            input_columns = (
                column for view in job.plan.views_of(name) for column in view.source_columns
            )
            columns, paths = source.deciding_columns(input_columns), list[str]()
            for files in group_event_files(
                sources[name].files, columns, job.task_rows or TASK_ROWS
            ):
                paths.append(f"{job.folder}/ids-{name}-{len(paths)}.arrow")
                chunks.append(IdChunk(source, columns, files, job.buckets, paths[-1]))
            for bucket in range(job.buckets if paths else 0):
                result = f"{job.folder}/repeated-{name}-{bucket}.arrow"
                buckets.append(IdBucket(source, tuple(paths), bucket, result))
    run("exchange ids", partition_by_id, chunks)
    duplicate_files: dict[str, tuple[str, ...]] = {}
    for task, count in zip(
        buckets, run("find repeated ids", find_duplicate_events, buckets), strict=True
    ):
        if count:
            duplicate_files[task.source.name] = (
                *duplicate_files.get(task.source.name, ()),
                task.result,
            )
    return duplicate_files


def _without_ids(plan: ServicePlan) -> ServicePlan:
    """Removes event ids from a plan, since only ``including_request()`` still needs them."""
    views = tuple(
        view
        if view.request_aggregations
        else replace(view, view=replace(view.view, source=replace(view.view.source, event_id=None)))
        for view in plan.views
    )
    return replace(plan, views=views)


def _event_chunks(
    job: JoinJob, sources: Mapping[str, EventFiles], duplicate_files: Mapping[str, tuple[str, ...]]
) -> Iterator[EventChunk]:
    """Yields partitioning tasks for each source not already bucketed by entity key."""
    views_by_key: dict[tuple[str, Hashable], list[ViewPlan]] = {}
    for view in job.plan.views:
        if not sources[view.view.source.name].is_bucketed_for(view, job.buckets):
            views_by_key.setdefault(event_partition_key(view), []).append(view)
    for (source, _), views in views_by_key.items():
        columns = tuple(dict.fromkeys(name for view in views for name in view.source_columns))
        for chunk, files in enumerate(
            group_event_files(sources[source].files, columns, job.task_rows or TASK_ROWS)
        ):
            yield EventChunk(views[0], columns, chunk, files, duplicate_files.get(source, ()))


def _plan_bucket_tasks(
    job: JoinJob,
    index: int,
    counts: Sequence[Mapping[str, list[int]]],
    event_files: EventFiles,
    duplicates_by_source: Mapping[str, tuple[str, ...]],
    chunks_with_counts: Sequence[tuple[EventChunk, list[int]]],
) -> Iterator[BucketRange]:
    view = job.plan.views[index]
    is_bucketed = event_files.is_bucketed_for(view, job.buckets)
    chunks = [
        (c, rows)
        for c, rows in chunks_with_counts
        if event_partition_key(c.view) == event_partition_key(view)
    ]
    paths = tuple(job.chunk_events_path(view, chunk.chunk) for chunk, _ in chunks)
    duplicate_files = duplicates_by_source.get(view.view.source.name, ())
    for bucket in range(job.buckets):
        files = event_files.files_in_bucket(bucket, job.buckets) if is_bucketed else ()
        events = sum(file.rows for file in files) + sum(rows[bucket] for _, rows in chunks)
        for parts in row_ranges([count[view.role][bucket] for count in counts], TASK_ROWS):
            yield BucketRange(job, index, bucket, parts, events, files, duplicate_files, paths)


def _split_hot_buckets(ranges: Iterable[BucketRange], run: StageRunner) -> list[BucketRange]:
    """Splits the tasks of oversized buckets into smaller tasks."""
    tasks = list(ranges)
    hot_tasks = [task for task in tasks if task.rows > _HOT_BUCKET_FACTOR * TASK_ROWS]
    split_times = run("cut hot buckets", lambda task: find_split_times(task, TASK_ROWS), hot_tasks)
    subtasks = {
        task.result: split_task(task, times)
        for task, times in zip(hot_tasks, split_times, strict=True)
    }
    return [subtask for task in tasks for subtask in subtasks.get(task.result, [task])]
