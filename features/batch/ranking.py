"""Point-in-time modes, quantiles, and first or last distinct values."""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from tondo.features.algebra.ranking import MAX_EXACT_VALUES, Quantile, interpolate
from tondo.features.batch import covering
from tondo.features.batch.digits import Floats
from tondo.features.batch.picks import flip_negative_bits, value_ranks, values_at
from tondo.features.batch.queries import Intervals, Ints
from tondo.features.batch.rounding import bucket_midpoints, round_numbers
from tondo.features.batch.segments import split_into_segments
from tondo.features.batch.selection import select_events
from tondo.features.batch.sums import AggregateResult
from tondo.features.language.aggregations import MAX_DISTINCT_VALUES

_INDEX_BITS = 32


def mode(intervals: Intervals, values: pa.Array, entities: Ints) -> AggregateResult:
    """Returns the most frequent value, the smallest on a tie. Too many values are an error."""
    segments = split_into_segments(intervals, entities, _small_keys(values))
    # Segments are sorted by value, so a lower index wins a tie.
    keys = (segments.counts << _INDEX_BITS) - np.arange(len(segments.counts))
    winners = -covering.max_keys(segments.intervals, keys) & ((1 << _INDEX_BITS) - 1)
    value_counts = covering.count(segments.intervals)
    errors = value_counts > MAX_DISTINCT_VALUES
    events = pa.array(segments.examples).take(pa.array(winners, mask=errors | (value_counts == 0)))
    return AggregateResult(values.take(events), errors if errors.any() else None)


def quantile(
    algebra: Quantile, intervals: Intervals, values: pa.Array, entities: Ints
) -> AggregateResult:
    """Returns the interpolated quantile, or null if a query has no values."""
    counts = covering.count(intervals)
    queries = np.flatnonzero(counts)
    positions = algebra.share * (counts[queries] - 1)
    ranks = positions.astype(np.int64)
    between = np.flatnonzero(positions != ranks)
    inputs = np.asarray(values).astype(np.float64, copy=False) + 0.0
    owners = np.append(queries, queries[between])
    numbers = _select_numbers(
        intervals, inputs, entities, owners, np.append(ranks, ranks[between] + 1)
    )
    if not algebra.is_exact and (is_rounded := counts[owners] > MAX_EXACT_VALUES).any():
        # Rounding keeps the order, so only the selected numbers need it.
        minima, maxima = -_maxima(intervals, -inputs) + 0.0, _maxima(intervals, inputs)
        rounded = np.clip(round_numbers(numbers), minima[owners], maxima[owners])
        numbers = np.where(is_rounded & ~np.isnan(numbers), rounded, numbers)
    low, high = numbers[between], numbers[len(queries) :]
    with np.errstate(all="ignore"):
        blend = interpolate(low, high, (positions - ranks)[between])
    numbers[between] = np.where(low == high, low, blend)
    results = np.zeros(intervals.size)
    results[queries] = numbers[: len(queries)]
    return AggregateResult(pa.array(results, mask=counts == 0))


def approx_quantiles(
    shares: tuple[float, ...], intervals: Intervals, values: pa.Array, entities: Ints
) -> AggregateResult:
    """Returns nearest-rank quantiles as bucket midpoints, or null if a query has no values."""
    counts = covering.count(intervals)
    queries = np.flatnonzero(counts)
    ranks = np.maximum(np.ceil(np.outer(counts[queries], shares)).astype(np.int64) - 1, 0)
    midpoints = bucket_midpoints(np.asarray(values).astype(np.float64, copy=False))
    items = _select_numbers(
        intervals, midpoints, entities, np.repeat(queries, len(shares)), ranks.ravel()
    )
    return _to_lists(pa.array(items), np.where(counts, len(shares), 0))


def distinct_ends(
    kind: str, k: int, intervals: Intervals, values: pa.Array, entities: Ints
) -> AggregateResult:
    """Lists the first or last ``k`` different values. The events must be in order."""
    segments = split_into_segments(intervals, entities, _small_keys(values))
    sign = 1 if kind == "last" else -1
    priorities = covering.max_keys(segments.event_intervals, sign * segments.events)
    sizes = np.minimum(covering.count(segments.intervals), k)
    queries = np.repeat(np.arange(intervals.size), sizes)
    ranks = np.arange(len(queries)) - (np.cumsum(sizes) - sizes)[queries]
    selected = select_events(
        segments.intervals, entities[segments.examples], -priorities, queries, ranks
    )
    return _to_lists(values_at(pa.array((sign * priorities)[selected]), values), sizes)


def _select_numbers(
    intervals: Intervals, numbers: Floats, entities: Ints, queries: Ints, ranks: Ints
) -> Floats:
    used = np.flatnonzero(intervals.first < intervals.end)
    intervals, numbers, entities = intervals.chosen(used), numbers[used], entities[used]
    keys = _small_keys(pa.array(numbers))
    return numbers[select_events(intervals, entities, keys, queries, ranks)]


def _maxima(intervals: Intervals, numbers: Floats) -> Floats:
    """Returns each query's largest number, ignoring NaN. It is undefined if there is none."""
    used = np.flatnonzero(intervals.first < intervals.end)
    keys = covering.max_keys(intervals.chosen(used), value_ranks(pa.array(numbers[used])))
    return flip_negative_bits(keys).view(np.float64)


def _small_keys(values: pa.Array) -> Ints:
    """Returns sort keys with a small range, which are much faster to sort by entity."""
    keys = value_ranks(values)
    if not len(keys) or int(keys.max()) - int(keys.min()) < 1 << _INDEX_BITS:
        return keys
    return np.unique(keys, return_inverse=True)[1]


def _to_lists(items: pa.Array, sizes: Ints) -> AggregateResult:
    offsets = pa.array(np.append(0, np.cumsum(sizes)), pa.int32())
    return AggregateResult(pa.ListArray.from_arrays(offsets, items, mask=pa.array(sizes == 0)))
