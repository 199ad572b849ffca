"""Finds the n-th smallest key among the intervals that cover a query, with wavelet matrices.

A query's events are those that have started, minus those that have ended: a prefix of the events in
order of their starts, minus a prefix in order of their ends. Each step counts the zeros in one bit
of both prefixes, which gives that bit of the result, and then partitions both lists by that bit.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt

from tondo.features.batch.order import Ints, argsort_by_pair, block_slices, run_starts
from tondo.features.batch.queries import Intervals, cumulative_counts


def select_events(
    intervals: Intervals, entities: Ints, keys: Ints, queries: Ints, ranks: Ints
) -> Ints:
    """Returns, for each of ``queries``, an event that has the key with the given rank.

    Ranks start at 0, and are below the query's number of events. A query may occur several times.
    No interval may be empty.
    """
    if not len(queries):
        return queries
    # Keys are numbered within their entity, because each bit costs one step.
    order, pairs = argsort_by_pair(entities, keys)
    starts = run_starts(entities[order])
    offsets, codes = np.empty_like(pairs), np.empty_like(pairs)
    offsets[order] = np.repeat(pairs[starts], np.diff(starts, append=len(pairs)))
    codes[order] = pairs
    codes -= offsets
    by_start, by_end = (np.argsort(x, kind="stable") for x in (intervals.first, intervals.end))
    started = cumulative_counts(intervals.first, intervals.size)[queries]
    ended = cumulative_counts(intervals.end, intervals.size)[queries]
    selected_pairs = offsets[by_start][started - 1]
    selected_pairs += _select_codes(codes[by_start], codes[by_end], started, ended, ranks)
    return order[run_starts(pairs)][selected_pairs]


def _select_codes(
    by_start: npt.NDArray[Any], by_end: npt.NDArray[Any], *requests: Ints
) -> npt.NDArray[np.int32]:
    """``requests`` are the lengths of the two prefixes, and the ranks."""
    started, ended, ranks = (column.astype(np.int32) for column in requests)
    results, max_code = np.zeros_like(ranks), int(by_start.max())
    by_start, by_end = (codes.astype(np.min_scalar_type(max_code)) for codes in (by_start, by_end))
    has_one_order = np.array_equal(by_start, by_end)
    for bit in reversed(range(max_code.bit_length())):
        by_start, start_zeros = _partition(by_start, bit)
        by_end, end_zeros = (by_start, start_zeros) if has_one_order else _partition(by_end, bit)
        for block in block_slices(len(ranks)):
            high, low = start_zeros.take(started[block]), end_zeros.take(ended[block])
            zero_counts = high - low
            is_one = (ranks[block] >= zero_counts).astype(np.int32)
            ranks[block] -= is_one * zero_counts
            results[block] += is_one << bit
            # The ones follow all zeros. Multiplying is several times faster than np.where.
            started[block] = high + is_one * (start_zeros[-1] + started[block] - 2 * high)
            ended[block] = low + is_one * (start_zeros[-1] + ended[block] - 2 * low)
    return results


def _partition(codes: npt.NDArray[Any], bit: int) -> tuple[npt.NDArray[Any], npt.NDArray[np.int32]]:
    """Moves the codes without ``bit`` to the front. Also counts them in every old prefix."""
    is_zero = codes & (1 << bit) == 0
    zero_counts = np.zeros(len(codes) + 1, dtype=np.int32)
    np.cumsum(is_zero, dtype=np.int32, out=zero_counts[1:])
    return np.concatenate([codes.compress(is_zero), codes.compress(~is_zero)]), zero_counts
