"""Vectorized sums and maxima over the event intervals that cover each query (spine row)."""

from __future__ import annotations

import numpy as np

from tondo.features.batch.queries import Intervals, Ints

NO_VALUE = np.iinfo(np.int64).min
"""Sentinel result for a query that no interval covers."""


def count(intervals: Intervals) -> Ints:
    """Returns the number of intervals that cover each query."""
    size = intervals.size + 1
    deltas = np.bincount(intervals.first, minlength=size) - np.bincount(
        intervals.end, minlength=size
    )
    return np.cumsum(deltas[:-1])


def sum_weights(intervals: Intervals, weights: Ints) -> Ints:
    """Sums the weights of the intervals that cover each query.

    Arithmetic is modulo 2**64, so the result is exact if the sum fits in int64.
    """
    deltas = np.zeros(intervals.size + 1, dtype=np.int64)
    np.add.at(deltas, intervals.first, weights)
    np.subtract.at(deltas, intervals.end, weights)
    return np.cumsum(deltas[:-1])


def last_interval_indexes(intervals: Intervals) -> Ints:
    """Returns the index of the last interval that covers each query, or −1 if none does.

    Among the intervals that start before a query, the last one also ends last. If it has already
    ended, so have all the others.
    """
    if not intervals.has_sorted_ends:
        return np.maximum(max_keys(intervals, np.arange(len(intervals.end))), -1)
    last_indexes = np.full(intervals.size + 1, -1, dtype=np.int64)
    last_indexes[intervals.first] = np.arange(len(intervals.first))  # the last assignment wins
    last_indexes = np.maximum.accumulate(last_indexes[:-1])
    if len(intervals.end):
        last_indexes[intervals.end[last_indexes] <= np.arange(intervals.size)] = -1
    return last_indexes


def max_keys(intervals: Intervals, keys: Ints) -> Ints:
    """Returns the largest key that covers each query, or ``NO_VALUE`` if none does.

    Every interval is the union of two runs whose length is a power of two. The keys of a run are
    passed on to its halves, from the longest runs down to single queries.
    """
    maxima = np.full(intervals.size, NO_VALUE, dtype=np.int64)
    levels = _log2(intervals.end - intervals.first)
    for level in range(int(levels.max()) if len(levels) else -1, -1, -1):
        level_indexes = np.flatnonzero(levels == level)
        if len(level_indexes):
            np.maximum.at(maxima, intervals.first[level_indexes], keys[level_indexes])
            np.maximum.at(maxima, intervals.end[level_indexes] - (1 << level), keys[level_indexes])
        if level:
            half_span = 1 << (level - 1)
            np.maximum(maxima[half_span:], maxima[:-half_span].copy(), out=maxima[half_span:])
    return maxima


def top_ranks(intervals: Intervals, ranks: Ints, k: int) -> Ints:
    """Returns the ``k`` largest ranks that cover each query, with shape (queries, k).

    Ranks must be distinct and non-negative. Rows are padded with −1. Uses the same algorithm as
    ``max_keys``.
    """
    best_ranks = np.full((intervals.size, k), -1, dtype=np.int64)
    levels = _log2(intervals.end - intervals.first)
    for level in range(int(levels.max()) if len(levels) else -1, -1, -1):
        level_indexes = np.flatnonzero(levels == level)
        if len(level_indexes):
            left_starts, right_starts = (
                intervals.first[level_indexes],
                intervals.end[level_indexes] - (1 << level),
            )
            cells = np.concatenate([left_starts, right_starts])
            best_ranks = _merge_top_k(
                best_ranks,
                _top_k_by_cell(cells, np.tile(ranks[level_indexes], 2), intervals.size, k),
            )
        if level:
            half_span = 1 << (level - 1)
            shifted_ranks = np.full_like(best_ranks, -1)
            shifted_ranks[half_span:] = best_ranks[:-half_span]
            best_ranks = _merge_top_k(best_ranks, shifted_ranks)
    return best_ranks


def _log2(lengths: Ints) -> np.ndarray[tuple[int], np.dtype[np.int8]]:
    return (np.frexp(lengths.astype(np.float64))[1] - 1).astype(np.int8)


def _merge_top_k(a: Ints, b: Ints) -> Ints:
    if a.shape[1] == 1:
        return np.maximum(a, b)
    candidates = -np.sort(-np.concatenate([a, b], axis=1), axis=1)
    candidates[:, 1:][candidates[:, 1:] == candidates[:, :-1]] = -1
    return -np.sort(-candidates, axis=1)[:, : a.shape[1]]


def _top_k_by_cell(cells: Ints, ranks: Ints, size: int, k: int) -> Ints:
    ranks_by_cell = np.full((size, k), -1, dtype=np.int64)
    order = np.lexsort((-ranks, cells))
    cells, ranks = cells[order], ranks[order]
    is_duplicate = np.zeros(len(cells), dtype=bool)
    is_duplicate[1:] = (cells[1:] == cells[:-1]) & (ranks[1:] == ranks[:-1])
    cells, ranks = cells[~is_duplicate], ranks[~is_duplicate]
    starts = np.searchsorted(cells, cells)
    position = np.arange(len(cells)) - starts
    in_top_k = position < k
    ranks_by_cell[cells[in_top_k], position[in_top_k]] = ranks[in_top_k]
    return ranks_by_cell
