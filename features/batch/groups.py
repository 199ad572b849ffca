"""Computes maps and histograms by treating each group as a separate entity.

Each segment of a group is aggregated once, by the same code as ungrouped features, and then copied
to its queries. Queries are processed in batches to bound memory use.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from tondo.features.batch import covering
from tondo.features.batch.cells.encoding import prefix_sums
from tondo.features.batch.cells.suffixes import split_by_size
from tondo.features.batch.distinct import encode_as_strings
from tondo.features.batch.queries import Intervals, Ints, Mask
from tondo.features.batch.segments import Segments, split_into_segments
from tondo.features.batch.sums import AggregateResult
from tondo.features.language.aggregations import MAX_GROUPS, MAX_HISTOGRAM_ENTRIES

_CELLS = 1 << 19
"""The (group, query) pairs per batch, unless there are more segments than this.

Every batch scans all segments, which would dominate the work if batches were smaller.
"""
GroupAggregator = Callable[[Intervals, Ints, Ints], AggregateResult]
"""Aggregates the events with the given indices over intervals of segments.

The last argument is the first query of each segment.
"""


class GroupedEvents(NamedTuple):
    """Each event's interval, non-null group and entity code, and how to aggregate a group."""

    intervals: Intervals
    groups: pa.Array
    entities: Ints
    aggregate: GroupAggregator


class Entries(NamedTuple):
    """The (segment, query) pairs of a batch of queries.

    Attributes:
        sizes: The number of pairs of each of the ``queries``.
        lengths: The number of pairs of each segment.
        order: The permutation from the order of segments to the order of queries.
    """

    queries: slice
    sizes: Ints
    lengths: Ints
    order: Ints

    def segments(self) -> pa.Array:
        """Returns each pair's segment, sorted by query and then by segment."""
        return pa.array(np.repeat(np.arange(len(self.lengths)), self.lengths)[self.order])


def expand_segments(segments: Intervals, errors: Mask) -> Iterator[Entries]:
    """Yields at least one batch of pairs. Queries with ``errors`` get none."""
    sizes, positions = covering.count(segments) * ~errors, prefix_sums(~errors)
    first, end = positions[segments.first], positions[segments.end]
    for queries in [*split_by_size(sizes, max(_CELLS, len(first)))] or [slice(0, 0)]:
        low, high = positions[queries.start], positions[queries.stop]
        starts = np.clip(first, low, high)
        lengths = np.clip(end, low, high) - starts
        offsets = prefix_sums(lengths)
        keys = np.arange(offsets[-1]) + np.repeat(starts - low - offsets[:-1], lengths)
        # NumPy has a radix sort for keys of up to 16 bits.
        order = np.argsort(keys.astype(np.min_scalar_type(high - low)), kind="stable")
        yield Entries(queries, sizes[queries], lengths, order)


def aggregate_segments(segments: Segments, aggregate: GroupAggregator) -> tuple[pa.Array, Mask]:
    """Returns each segment's value, and a mask of the queries whose map is an error."""
    result = aggregate(segments.event_intervals, segments.events, segments.intervals.first)
    errors = covering.count(segments.intervals) > MAX_GROUPS
    if result.errors is not None:
        errors |= covering.count(segments.intervals.chosen(result.errors)) > 0
    return result.values, errors


def aggregate_by_group(
    events: GroupedEvents, *, is_count: bool, uses_query_time: bool
) -> AggregateResult:
    """Returns a map from group to aggregate for each query, omitting null entries."""
    codes, labels = encode_as_strings(events.groups)
    segments = split_into_segments(events.intervals, events.entities, codes)
    values, errors = aggregate_segments(segments, events.aggregate)
    keys, maps = labels.take(codes[segments.examples]), []
    for entries in expand_segments(segments.intervals, errors):
        rows = entries.segments()
        if uses_query_time:
            items = _aggregate_entries(entries, segments, events.aggregate)
        else:
            items = values.take(rows)
        maps.append(_build_maps(entries, keys.take(rows), items, errors, is_count))
    return _to_result(maps, errors)


def _aggregate_entries(
    entries: Entries, segments: Segments, aggregate: GroupAggregator
) -> pa.Array:
    """Aggregates each pair on its own, for values that differ within a segment."""
    offsets, covered = prefix_sums(entries.lengths), segments.event_intervals
    intervals = Intervals(offsets[covered.first], offsets[covered.end], len(entries.order))
    queries = np.empty_like(entries.order)
    queries[entries.order] = np.repeat(np.arange(len(entries.sizes)), entries.sizes)
    used = np.flatnonzero(intervals.first < intervals.end)
    result = aggregate(
        intervals.chosen(used), segments.events[used], queries + entries.queries.start
    )
    return result.values.take(entries.order)


def histogram(intervals: Intervals, values: pa.Array, entities: Ints) -> AggregateResult:
    """Counts each value's occurrences. More than 1,000 distinct values is an error."""
    codes, labels = encode_as_strings(values)
    segments = split_into_segments(intervals, entities, codes)
    errors = covering.count(segments.intervals) > MAX_HISTOGRAM_ENTRIES
    keys, counts, maps = labels.take(codes[segments.examples]), pa.array(segments.counts), []
    for entries in expand_segments(segments.intervals, errors):
        rows = entries.segments()
        maps.append(_build_maps(entries, keys.take(rows), counts.take(rows), errors, True))
    return _to_result(maps, errors)


def _build_maps(
    entries: Entries, keys: pa.Array, items: pa.Array, errors: Mask, is_count: bool
) -> pa.Array:
    """Builds one map per query. Failed queries are null, as are empty maps except for counts."""
    offsets, is_null = prefix_sums(entries.sizes), errors[entries.queries]
    if items.null_count:
        is_valid = items.is_valid()
        offsets = prefix_sums(np.asarray(is_valid))[offsets]
        keys, items = keys.filter(is_valid), items.filter(is_valid)
    if not is_count:
        is_null = np.diff(offsets) == 0
    return pa.MapArray.from_arrays(
        pa.array(offsets, pa.int32()), keys, items, mask=pa.array(is_null)
    )


def _to_result(maps: list[pa.Array], errors: Mask) -> AggregateResult:
    values = maps[0] if len(maps) == 1 else pa.concat_arrays(maps)
    return AggregateResult(values, errors if errors.any() else None)
