"""The inputs and result files of a staged join's tasks."""

from __future__ import annotations

import itertools
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import (
    duplicate_mask,
    event_ids,
    late_event_mask,
    to_micros_array,
    well_formed_mask,
)
from tondo.features.batch.queries import to_int64_array
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.offline.shuffle.exchange import (
    ExchangePath,
    open_partition,
    read_partition,
    write_partitioned,
    write_parts,
)
from tondo.features.offline.tables.event_files import EventFile, iter_file_tables, read_files
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.dtypes import as_dtype, to_arrow
from tondo.features.values.frozen import structural_key

_MAX_GROUPS = 8
"""The maximum number of tasks for unwindowed features. Each task sorts all events."""


@dataclass(frozen=True, slots=True)
class JoinJob:
    """The settings common to a join's tasks. ``folder`` is their shared scratch space."""

    plan: ServicePlan
    time_column: str
    inclusive: bool
    folder: ExchangePath
    buckets: int
    task_rows: int | None = None
    """The approximate number of events that one task loads, if not the default."""

    @property
    def spine(self) -> str:
        """The path of the spine's exchange file, which contains one batch per part."""
        return f"{self.folder}/spine.arrow"

    def part_keys_path(self, view: ViewPlan, part: int) -> str:
        """Returns the path of a spine part's bucketed keys, shared by views with that key."""
        inputs = {
            each.role: (
                each.key_columns,
                each.request_columns,
                each.request_ids,
                each.matching_fields,
                _has_maps(each) and each.role,
            )
            for each in self.plan.views
        }
        return f"{self.folder}/keys-{[*inputs.values()].index(inputs[view.role])}-{part}.arrow"

    def chunk_events_path(self, view: ViewPlan, chunk: int) -> str:
        """Returns the path of a chunk's bucketed events for a view's source and entity."""
        partition_keys = [event_partition_key(view_plan) for view_plan in self.plan.views]
        return (
            f"{self.folder}/events-{partition_keys.index(event_partition_key(view))}-{chunk}.arrow"
        )

    def joined_part_path(self, part: int) -> str:
        """Returns the path of a spine part with all features joined."""
        return f"{self.folder}/part-{part}.arrow"


def _has_maps(view: ViewPlan) -> bool:
    """Whether the view's file of keys may also have keys for its maps, and so cannot be shared."""
    return any(spec.group is not None for spec in view.aggregations.values())


@dataclass(frozen=True, slots=True)
class EventChunk:
    """A stage 1 task that partitions a group of source files by entity key.

    The ``repeated`` files list the row numbers of duplicates to skip.
    """

    view: ViewPlan
    columns: tuple[str, ...]
    chunk: int
    files: tuple[EventFile, ...]
    repeated: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class BucketSlice:
    """The portion of an oversized bucket that is assigned to one task.

    A slice covers a subset of the features, for query times in ``[start, end)`` (UTC µs). A bound
    of None means unbounded. ``number`` is unique within the bucket.
    """

    number: int
    features: tuple[str, ...]
    start: int | None = None
    end: int | None = None


@dataclass(frozen=True, slots=True)
class BucketRange:
    """A stage 2 task that computes a view for one bucket and a range of spine parts.

    ``rows`` is the event count. If the table is bucketed by the view's key, events are read
    directly from ``files``, skipping the duplicates listed in ``repeated``. Otherwise they are read
    from the stage 1 output in ``exchanged``.
    """

    job: JoinJob
    index: int
    bucket: int
    parts: range
    rows: int
    files: tuple[EventFile, ...]
    repeated: tuple[str, ...]
    exchanged: tuple[str, ...]
    share: BucketSlice | None = None

    @property
    def view(self) -> ViewPlan:
        """The view, restricted to the features that this task computes."""
        view = self.job.plan.views[self.index]
        if self.share is None:
            return view
        return ViewPlan.from_view(view.role, view.view, view.key_columns, self.share.features)

    @property
    def result(self) -> str:
        """The path of this task's result file, which has one batch per spine part."""
        slice_index = 0 if self.share is None else self.share.number
        name = f"view-{self.index}-{self.bucket}-{self.parts.start}-{slice_index}.arrow"
        return f"{self.job.folder}/{name}"


def event_partition_key(view: ViewPlan) -> tuple[str, Hashable]:
    """Returns the source and entity key, which determine how a view's events are split."""
    return view.view.source.name, tuple(
        structural_key(view.view.key.get(name, name)) for name in view.view.entity.keys
    )


def find_split_times(task: BucketRange, max_rows: int) -> list[int]:
    """Returns sorted, distinct times (UTC µs) that split a bucket every ``max_rows`` events."""
    column = task.view.view.source.event_time
    batches = _read_batches(task, [column])
    times = np.concatenate([to_micros_array(batch.column(column).drop_null()) for batch in batches])
    indices = np.arange(max_rows, len(times), max_rows)
    return sorted_distinct(np.partition(times, indices)[indices]).tolist() if len(indices) else []


def split_task(task: BucketRange, split_times: Sequence[int]) -> list[BucketRange]:
    """Splits an oversized task into smaller tasks.

    The rows of one key cannot be split by hash. Windowed features are therefore divided by query
    time: each task reads the events of its own time span and of the windows before it. Features
    over all history need every event and are divided by feature. Each value is still computed in
    one piece and by the same kernel, so splitting does not change results.
    """
    view = task.view
    windowed_names = tuple(name for name in view.features if _is_windowed(view, name))
    unwindowed_names = [name for name in view.features if name not in windowed_names]
    size = max(1, -(-len(unwindowed_names) // _MAX_GROUPS))
    groups = [tuple(unwindowed_names[i : i + size]) for i in range(0, len(unwindowed_names), size)]
    spans = list(itertools.pairwise([None, *split_times, None])) if windowed_names else []
    slices = [(windowed_names, *span) for span in spans] + [(group, None, None) for group in groups]
    return [replace(task, share=BucketSlice(i, *bounds)) for i, bounds in enumerate(slices)]


def _is_windowed(view: ViewPlan, feature: str) -> bool:
    feature_plan = ViewPlan.from_view(view.role, view.view, view.key_columns, (feature,))
    if view.view.needs_history(feature_plan.aggregations):
        return False
    return all(aggregation.window is not None for aggregation in feature_plan.aggregations.values())


def read_task_events(task: BucketRange) -> pa.Table:
    """Reads the events needed to compute a task's features."""
    view, source, bucket_slice = task.view, task.view.view.source, task.share
    if not (task.files or task.exchanged):
        types = source.view_columns
        return pa.schema([(n, to_arrow(types[n])) for n in view.source_columns]).empty_table()
    batches = _read_batches(task, view.source_columns)
    if bucket_slice is None:
        return pa.concat_tables(batches)
    start = None if bucket_slice.start is None else _window_start(view, bucket_slice.start)
    return pa.concat_tables(
        filter_time_range(batch, source.event_time, start, bucket_slice.end) for batch in batches
    )


def _window_start(view: ViewPlan, time: int) -> int:
    """The earliest start of any window at ``time``."""
    starts = (each.earliest_event_time(time, view.view.hop) for each in view.aggregations.values())
    return min((start for start in starts if start is not None), default=time)


def filter_time_range(rows: pa.Table, column: str, start: int | None, end: int | None) -> pa.Table:
    """Selects rows in ``[start, end)`` (UTC µs). Null timestamps are treated as 0."""
    if start is None and end is None:
        return rows
    times = to_int64_array(as_dtype(rows.column(column), "time"))
    mask = np.ones(rows.num_rows, dtype=bool)
    if start is not None:
        mask &= times >= start
    if end is not None:
        mask &= times < end
    return rows.filter(pa.array(mask))


def _read_batches(task: BucketRange, columns: Sequence[str]) -> Iterator[pa.Table]:
    """Reads the given columns of a bucket's events, one file at a time."""
    yield from iter_file_tables(task.files, task.view.view.source, columns, task.repeated)
    for path in task.exchanged:
        yield open_partition(path, task.bucket).select(columns)


_ROW_COLUMN, _ID_COLUMN = "__row", "__id"


@dataclass(frozen=True, slots=True)
class IdChunk:
    """A task that partitions source files by event id and writes them to ``result``.

    Duplicate events may have different entity keys, so deduplication needs its own shuffle. It
    produces sorted row numbers for readers to skip. ``columns`` are used to break ties.
    """

    source: Source
    columns: tuple[str, ...]
    files: tuple[EventFile, ...]
    buckets: int
    result: str


@dataclass(frozen=True, slots=True)
class IdBucket:
    """A task that finds duplicates in an id bucket and writes their row numbers to ``result``."""

    source: Source
    chunks: tuple[str, ...]
    bucket: int
    result: str


def partition_by_id(task: IdChunk) -> None:
    """Partitions valid, on-time events by id, retaining their row numbers."""
    source = task.source
    events = read_files(task.files, source, task.columns)
    row_numbers = [np.arange(file.first, file.first + file.rows) for file in task.files]
    events = events.append_column(_ROW_COLUMN, pa.array(np.concatenate(row_numbers)))
    events = events.append_column(_ID_COLUMN, event_ids(events, source))
    events = events.filter(
        pc.and_(well_formed_mask(events, source), events.column(_ID_COLUMN).is_valid())
    )
    events = events.filter(pa.array(~late_event_mask(events, source)))
    events = events.drop_columns([_ID_COLUMN])
    write_partitioned(
        task.result, events, assign_id_buckets(events, source, task.buckets), task.buckets
    )


def assign_id_buckets(events: pa.Table, source: Source, bucket_count: int) -> npt.NDArray[np.int64]:
    """Assigns events to buckets by id. Events without an id are assigned round-robin."""
    ids = event_ids(events, source)
    if pa.types.is_floating(ids.type):
        ids = pc.add(ids, 0.0).cast(pa.string())
    bucket_ids = assign_buckets(pa.table({_ID_COLUMN: ids}), bucket_count)
    null_indices = np.flatnonzero(ids.is_null())
    bucket_ids[null_indices] = np.arange(len(null_indices)) % bucket_count
    return bucket_ids


def find_duplicate_events(task: IdBucket) -> int:
    """Writes the row numbers of a bucket's duplicate events and returns their count."""
    events = read_partition(task.chunks, task.bucket)
    is_duplicate = duplicate_mask(events, task.source)
    if is_duplicate is None:
        return 0
    row_numbers = np.sort(events.column(_ROW_COLUMN).to_numpy()[is_duplicate])
    write_parts(task.result, [pa.table({_ROW_COLUMN: row_numbers})])
    return len(row_numbers)
