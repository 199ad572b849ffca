"""Windows of the newest events, as intervals of queries.

An event leaves a window of n events at the first query that sees n newer ones.
"""

from __future__ import annotations

import numpy as np

from tondo.features.algebra.compiled import AggregationInput
from tondo.features.batch.picks import tie_break_keys
from tondo.features.batch.queries import Intervals, Ints, Mask


def keep_newest(intervals: Intervals, count: int) -> Intervals:
    """Shortens intervals so that each query is covered only by its ``count`` newest events.

    Each entity's events must be sorted oldest first, and reach to its last query. An event that is
    displaced before it is known gets an empty interval, placed so that ends never decrease.
    """
    first, end = intervals.first, intervals.end.copy()
    if count == 0:
        return Intervals(end, end, intervals.size)
    # Another entity's event never shortens an interval, because its queries come later.
    np.minimum(end[:-count], first[count:], out=end[:-count])
    if (first[1:] < first[:-1]).any():
        _correct_for_late_events(intervals, count, end)
    return Intervals(np.minimum(first, end), end, intervals.size)


def _correct_for_late_events(intervals: Intervals, count: int, end: Ints) -> None:
    """Corrects ``end`` where the nth newer event may not be the nth to become known."""
    first = intervals.first
    is_out_of_order = np.maximum.accumulate(first) != np.minimum.accumulate(first[::-1])[::-1]
    is_same_entity = intervals.end[count:] == intervals.end[:-count]
    events = np.flatnonzero(is_out_of_order[count:] & is_same_entity)
    if len(events):
        query_ends = intervals.end[events]
        event_ends = np.searchsorted(intervals.end, query_ends, side="right")
        lengths = _nth_largest(intervals.end - first, events + 1, event_ends, count)
        end[events] = query_ends - lengths


def _nth_largest(numbers: Ints, low: Ints, high: Ints, n: int) -> Ints:
    """Returns the nth largest of each range ``numbers[low:high]``. No number may be negative.

    This walks down a wavelet matrix. Each level finds one bit of every result, and moves the
    numbers with that bit to the front, which keeps the remaining candidates of a range together.
    """
    results, ranks = np.zeros_like(low), np.full_like(low, n)
    ones_before = np.zeros(len(numbers) + 1, dtype=np.int64)
    for bit in reversed(range(int(numbers.max()).bit_length())):
        is_one = numbers & (1 << bit) != 0
        np.cumsum(is_one, out=ones_before[1:])
        low_ones, high_ones = ones_before[low], ones_before[high]
        has_bit = high_ones - low_ones >= ranks
        results = 2 * results + has_bit
        ranks -= (high_ones - low_ones) * ~has_bit
        low = np.where(has_bit, low_ones, ones_before[-1] + low - low_ones)
        high = np.where(has_bit, high_ones, ones_before[-1] + high - high_ones)
        numbers = np.concatenate([numbers[is_one], numbers[~is_one]])
    return results


def input_sort_keys(inputs: AggregationInput, rows: Ints) -> list[Ints | Mask]:
    """Returns the ``lexsort`` keys that order simultaneous events as ``NewestEvents`` does."""
    is_failed = np.zeros(len(rows), dtype=bool) if inputs.failed is None else inputs.failed[rows]
    has_input = inputs.chosen[rows] & ~is_failed
    keys: list[Ints | Mask] = []
    for column in (inputs.groups, inputs.values):
        if column is not None:
            values = column.take(rows)
            is_valid = has_input & np.asarray(values.is_valid())
            ranks = np.zeros_like(rows)
            ranks[is_valid] = tie_break_keys(values.filter(is_valid))
            keys += ranks, is_valid
    return [*keys, is_failed]
