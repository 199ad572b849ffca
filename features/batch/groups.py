"""Computes maps and histograms by treating each group as a separate entity.

A group is computed only for the range of queries in which it has events, so the work is
proportional to the result size. The aggregation code is shared with ungrouped features. Queries are
processed in batches to bound memory use.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.features.batch import covering
from tondo.features.batch.distinct import encode_as_strings
from tondo.features.batch.order import argsort_by_code_and_time, argsort_by_pair, run_starts
from tondo.features.batch.queries import Intervals, Ints, Mask
from tondo.features.batch.sums import AggregateResult
from tondo.features.language.aggregations import MAX_GROUPS, MAX_HISTOGRAM_ENTRIES

_CELLS = 1 << 20
"""Maximum (group, query) pairs per batch, unless there are more events than this.

Every part scans all events, which would dominate the work if parts were smaller.
"""
GroupAggregator = Callable[[Intervals, Ints, Ints], AggregateResult]
"""Aggregates the events with the given indices over intervals of (group, query) pairs.

The last argument is the query index of each pair.
"""


@dataclass(frozen=True, slots=True)
class GroupRows:
    """One row per (query, group) pair that has events, sorted by query and then by group.

    ``question`` is the query index, ``group`` the group code and ``counts`` the event count.
    ``values`` and ``failed`` are the inner aggregation's result and error mask.
    """

    size: int
    question: Ints
    group: Ints
    counts: Ints
    values: pa.Array | None
    failed: Mask | None


def expand_groups(
    intervals: Intervals, groups: Ints, entities: Ints, aggregate_group: GroupAggregator | None
) -> Iterator[GroupRows]:
    """Yields batches of rows, with one row per (query, group) pair that has events.

    ``groups`` and ``entities`` hold one code per event.
    """
    # Sorted by group, then in the order of events, as Intervals requires.
    order, pair_codes = argsort_by_pair(entities, groups)
    intervals, groups = intervals.chosen(order), groups[order]
    for start, end in _batch_ranges(intervals, pair_codes):
        if end - start == intervals.size:
            yield _expand_batch(intervals, groups, pair_codes, order, aggregate_group)
            return
        overlapping_events = np.flatnonzero((intervals.first < end) & (intervals.end > start))
        batch_intervals = Intervals(
            np.maximum(intervals.first[overlapping_events], start) - start,
            np.minimum(intervals.end[overlapping_events], end) - start,
            end - start,
        )
        yield _expand_batch(
            batch_intervals,
            groups[overlapping_events],
            pair_codes[overlapping_events],
            order[overlapping_events],
            aggregate_group,
            start,
        )


def _batch_ranges(intervals: Intervals, pair_codes: Ints) -> Iterator[tuple[int, int]]:
    """Yields query ranges ``[first, end)`` that are small enough to expand in one batch."""
    low, high = _query_ranges(intervals, run_starts(pair_codes))
    max_pairs = max(_CELLS, len(pair_codes))  # at least the groups of one query
    if int((high - low).sum()) <= max_pairs:
        yield 0, intervals.size
        return
    cumulative_pairs = np.cumsum(covering.count(Intervals(low, high, intervals.size)))
    start, preceding_pairs = 0, 0
    while start < intervals.size:
        end = int(np.searchsorted(cumulative_pairs, preceding_pairs + max_pairs, side="right"))
        yield start, end
        start, preceding_pairs = end, int(cumulative_pairs[end - 1])


def _query_ranges(intervals: Intervals, starts: Ints) -> tuple[Ints, Ints]:
    """Returns each group's query range ``[low, high)``."""
    if not len(starts):
        return starts, starts
    low = np.minimum.reduceat(intervals.first, starts)
    return low, np.maximum.reduceat(intervals.end, starts)


def _expand_batch(
    intervals: Intervals,
    groups: Ints,
    pair_codes: Ints,
    events: Ints,
    aggregate_group: GroupAggregator | None,
    first_query: int = 0,
) -> GroupRows:
    """Builds the (query, group) rows for one batch. The events must be sorted by group."""
    starts = run_starts(pair_codes)
    low, high = _query_ranges(intervals, starts)
    lengths = high - low
    ends = np.cumsum(lengths)
    group_shifts = ends - lengths - low
    event_shifts = np.repeat(group_shifts, np.diff(starts, append=len(pair_codes)))
    size = int(lengths.sum())
    shifted_intervals = Intervals(
        intervals.first + event_shifts, intervals.end + event_shifts, size
    )
    counts = covering.count(shifted_intervals)
    query_indexes = np.arange(size) - np.repeat(group_shifts, lengths)
    result = None
    if aggregate_group is not None:
        result = aggregate_group(shifted_intervals, events, query_indexes + first_query)
    group_codes = np.repeat(groups[starts], lengths)
    rows = np.flatnonzero(counts > 0)
    rows = rows[argsort_by_code_and_time(query_indexes[rows], group_codes[rows])]
    values = None if result is None else result.values.take(pa.array(rows))
    errors = None if result is None or result.errors is None else result.errors[rows]
    return GroupRows(
        intervals.size, query_indexes[rows], group_codes[rows], counts[rows], values, errors
    )


def aggregate_by_group(
    intervals: Intervals,
    groups: pa.Array,
    entities: Ints,
    aggregate_group: GroupAggregator,
    is_count: bool,
) -> AggregateResult:
    """Returns a map from group to aggregate for each query, omitting null entries."""
    codes, labels = encode_as_strings(groups)
    batches = expand_groups(intervals, codes, entities, aggregate_group)
    return _concat_results(_build_group_maps(batch, labels, is_count) for batch in batches)


def _build_group_maps(group_rows: GroupRows, labels: pa.Array, is_count: bool) -> AggregateResult:
    assert group_rows.values is not None
    errors = _exceeds_limit(group_rows, MAX_GROUPS)
    if group_rows.failed is not None:
        errors[group_rows.question[group_rows.failed]] = True
    is_valid = np.asarray(group_rows.values.is_valid().to_numpy(zero_copy_only=False))
    items = group_rows.values.filter(pa.array(is_valid))
    return _build_map_array(
        group_rows.question[is_valid], labels, group_rows.group[is_valid], items, errors, is_count
    )


def histogram(intervals: Intervals, values: pa.Array, entities: Ints) -> AggregateResult:
    """Counts each value's occurrences. More than 1,000 distinct values is an error."""
    codes, labels = encode_as_strings(values)
    return _concat_results(
        _batch_histogram(batch, labels) for batch in expand_groups(intervals, codes, entities, None)
    )


def _batch_histogram(group_rows: GroupRows, labels: pa.Array) -> AggregateResult:
    errors = _exceeds_limit(group_rows, MAX_HISTOGRAM_ENTRIES)
    return _build_map_array(
        group_rows.question, labels, group_rows.group, pa.array(group_rows.counts), errors, True
    )


def _exceeds_limit(group_rows: GroupRows, limit: int) -> Mask:
    return np.asarray(np.bincount(group_rows.question, minlength=group_rows.size) > limit)


def _build_map_array(
    query_indexes: Ints,
    labels: pa.Array,
    group_codes: Ints,
    items: pa.Array,
    errors: Mask,
    is_count: bool,
) -> AggregateResult:
    """Builds one Arrow map per query.

    Failed queries are null. Empty maps are also null, except for count aggregations.
    """
    is_valid = ~errors[query_indexes] if len(query_indexes) else np.zeros(0, dtype=bool)
    query_indexes, keys = query_indexes[is_valid], labels.take(pa.array(group_codes[is_valid]))
    sizes = np.bincount(query_indexes, minlength=len(errors))
    offsets = np.concatenate([[0], np.cumsum(sizes)]).astype(np.int32)
    is_null = errors if is_count else errors | (sizes == 0)
    maps = pa.MapArray.from_arrays(
        pa.array(offsets), keys, items.filter(pa.array(is_valid)), mask=pa.array(is_null)
    )
    return AggregateResult(maps, errors if errors.any() else None)


def _concat_results(parts: Iterable[AggregateResult]) -> AggregateResult:
    """Concatenates the results of successive query batches."""
    results = list(parts)
    if len(results) == 1:
        return results[0]
    values = pa.concat_arrays([part.values for part in results])
    if all(part.errors is None for part in results):
        return AggregateResult(values)
    errors = [
        np.zeros(len(p.values), dtype=bool) if p.errors is None else p.errors for p in results
    ]
    return AggregateResult(values, np.concatenate(errors))
