"""Computes maps, histograms and quantiles by treating each group as a separate entity.

A group is computed only for the range of queries in which it has events, so the work is
proportional to the result size. The aggregation code is shared with ungrouped features. Queries are
processed in batches to bound memory use.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.features.algebra.collections import bucket_midpoint, bucket_of, nearest_rank
from tondo.features.batch import covering
from tondo.features.batch.distinct import text_codes
from tondo.features.batch.order import argsort_by_code_and_time, argsort_by_pair, run_starts
from tondo.features.batch.queries import Intervals, Ints, Mask
from tondo.features.batch.sums import AggregateResult
from tondo.features.language.aggregations import MAX_GROUPS, MAX_HISTOGRAM

_CELLS = 1 << 20
"""Maximum (group, query) pairs per batch, unless there are more events than this.

Every part scans all events, which would dominate the work if parts were smaller.
"""
GroupAggregator = Callable[[Intervals, Ints], AggregateResult]
"""Aggregates the events with the given indices over the given intervals."""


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


def expand(
    intervals: Intervals, groups: Ints, entities: Ints, inner: GroupAggregator | None
) -> Iterator[GroupRows]:
    """Yields batches of rows, with one row per (query, group) pair that has events.

    ``groups`` and ``entities`` hold one code per event.
    """
    # Sorted by group, then in the order of events, as Intervals requires.
    order, pair = argsort_by_pair(entities, groups)
    intervals, groups = intervals.chosen(order), groups[order]
    for first, end in _batch_ranges(intervals, pair):
        if end - first == intervals.size:
            yield _expand_batch(intervals, groups, pair, order, inner)
            return
        overlapping = np.flatnonzero((intervals.first < end) & (intervals.end > first))
        part = Intervals(
            np.maximum(intervals.first[overlapping], first) - first,
            np.minimum(intervals.end[overlapping], end) - first,
            end - first,
        )
        yield _expand_batch(part, groups[overlapping], pair[overlapping], order[overlapping], inner)


def _batch_ranges(intervals: Intervals, pair: Ints) -> Iterator[tuple[int, int]]:
    """Yields query ranges ``[first, end)`` that are small enough to expand in one batch."""
    low, high = _query_ranges(intervals, run_starts(pair))
    max_pairs = max(_CELLS, len(pair))  # at least the groups of one query
    if int((high - low).sum()) <= max_pairs:
        yield 0, intervals.size
        return
    cells = np.cumsum(covering.count(Intervals(low, high, intervals.size)))
    first, before = 0, 0
    while first < intervals.size:
        end = int(np.searchsorted(cells, before + max_pairs, side="right"))
        yield first, end
        first, before = end, int(cells[end - 1])


def _query_ranges(intervals: Intervals, starts: Ints) -> tuple[Ints, Ints]:
    """Returns each group's query range ``[low, high)``."""
    if not len(starts):
        return starts, starts
    low = np.minimum.reduceat(intervals.first, starts)
    return low, np.maximum.reduceat(intervals.end, starts)


def _expand_batch(
    intervals: Intervals, groups: Ints, pair: Ints, events: Ints, inner: GroupAggregator | None
) -> GroupRows:
    """Builds the (query, group) rows for one batch. The events must be sorted by group."""
    starts = run_starts(pair)
    low, high = _query_ranges(intervals, starts)
    lengths = high - low
    ends = np.cumsum(lengths)
    shift = ends - lengths - low
    by_event = np.repeat(shift, np.diff(starts, append=len(pair)))
    size = int(lengths.sum())
    shifted = Intervals(intervals.first + by_event, intervals.end + by_event, size)
    counts = covering.count(shifted)
    result = None if inner is None else inner(shifted, events)
    query = np.arange(size) - np.repeat(shift, lengths)
    group = np.repeat(groups[starts], lengths)
    rows = np.flatnonzero(counts > 0)
    rows = rows[argsort_by_code_and_time(query[rows], group[rows])]
    values = None if result is None else result.values.take(pa.array(rows))
    errors = None if result is None or result.errors is None else result.errors[rows]
    return GroupRows(intervals.size, query[rows], group[rows], counts[rows], values, errors)


Floats = np.ndarray[tuple[int], np.dtype[np.float64]]


def aggregate_by_group(
    intervals: Intervals, groups: pa.Array, entities: Ints, inner: GroupAggregator, is_count: bool
) -> AggregateResult:
    """Returns a map from group to aggregate for each query, omitting null entries."""
    codes, labels = text_codes(groups)
    parts = expand(intervals, codes, entities, inner)
    return _concat_results(_build_group_maps(part, labels, is_count) for part in parts)


def _build_group_maps(group_rows: GroupRows, labels: pa.Array, is_count: bool) -> AggregateResult:
    assert group_rows.values is not None
    errors = _exceeds_limit(group_rows, MAX_GROUPS)
    if group_rows.failed is not None:
        errors[group_rows.question[group_rows.failed]] = True
    is_valid = np.asarray(group_rows.values.is_valid().to_numpy(zero_copy_only=False))
    items = group_rows.values.filter(pa.array(is_valid))
    return _as_map(
        group_rows.question[is_valid], labels, group_rows.group[is_valid], items, errors, is_count
    )


def histogram(intervals: Intervals, values: pa.Array, entities: Ints) -> AggregateResult:
    """Counts each value's occurrences. More than 1,000 distinct values is an error."""
    codes, labels = text_codes(values)
    return _concat_results(
        _histogram(part, labels) for part in expand(intervals, codes, entities, None)
    )


def _histogram(group_rows: GroupRows, labels: pa.Array) -> AggregateResult:
    errors = _exceeds_limit(group_rows, MAX_HISTOGRAM)
    return _as_map(
        group_rows.question, labels, group_rows.group, pa.array(group_rows.counts), errors, True
    )


def quantiles(
    shares: tuple[float, ...], intervals: Intervals, values: pa.Array, entities: Ints
) -> AggregateResult:
    """Returns nearest-rank quantiles as bucket midpoints, or null if a query has no values."""
    buckets = np.array([bucket_of(v) for v in values.to_pylist()], dtype=np.int64)
    distinct, codes = np.unique(buckets, return_inverse=True)
    midpoints = np.array([bucket_midpoint(int(b)) for b in distinct], dtype=np.float64)
    parts = expand(intervals, codes, entities, None)
    return _concat_results(_quantiles(shares, part, midpoints) for part in parts)


def _quantiles(
    fractions: tuple[float, ...], group_rows: GroupRows, midpoints: Floats
) -> AggregateResult:
    totals = np.bincount(group_rows.question, weights=group_rows.counts, minlength=group_rows.size)
    cumulative_counts = np.cumsum(group_rows.counts)
    starts = np.searchsorted(group_rows.question, np.arange(group_rows.size))
    preceding_counts = np.concatenate([[0], cumulative_counts])[starts]
    columns = [
        _compute_quantile(
            q,
            totals.astype(np.int64),
            cumulative_counts,
            preceding_counts,
            midpoints,
            group_rows.group,
        )
        for q in fractions
    ]
    present = np.flatnonzero(totals > 0)
    flat = np.stack(columns, axis=1)[present].ravel() if len(present) else np.zeros(0)
    sizes = np.where(totals > 0, len(fractions), 0)
    offsets = np.concatenate([[0], np.cumsum(sizes)]).astype(np.int32)
    empty = pa.array(totals == 0)
    return AggregateResult(pa.ListArray.from_arrays(pa.array(offsets), pa.array(flat), mask=empty))


def _compute_quantile(
    quantile: float,
    totals: Ints,
    cumulative_counts: Ints,
    preceding_counts: Ints,
    midpoints: Floats,
    group: Ints,
) -> Floats:
    ranks = np.array([nearest_rank(quantile, int(n)) for n in totals], dtype=np.int64)
    if not len(group):
        return np.zeros(len(totals))
    return midpoints[
        group[
            np.minimum(np.searchsorted(cumulative_counts, preceding_counts + ranks), len(group) - 1)
        ]
    ]


def _exceeds_limit(group_rows: GroupRows, bound: int) -> Mask:
    return np.asarray(np.bincount(group_rows.question, minlength=group_rows.size) > bound)


def _as_map(
    query: Ints, labels: pa.Array, group: Ints, items: pa.Array, errors: Mask, is_count: bool
) -> AggregateResult:
    """Builds one Arrow map per query.

    Failed queries are null. Empty maps are also null, except for count aggregations.
    """
    is_valid = ~errors[query] if len(query) else np.zeros(0, dtype=bool)
    query, keys = query[is_valid], labels.take(pa.array(group[is_valid]))
    sizes = np.bincount(query, minlength=len(errors))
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
