"""Vectorized sums and maxima over the event intervals that cover each query (spine row)."""

from __future__ import annotations

import numpy as np

from tondo.features.batch.queries import Intervals, Ints

NO_VALUE = np.iinfo(np.int64).min
"""Sentinel result for a query that no interval covers."""


def count(intervals: Intervals) -> Ints:
    """Returns the number of intervals that cover each query."""
    size = intervals.size + 1
    change = np.bincount(intervals.first, minlength=size) - np.bincount(
        intervals.end, minlength=size
    )
    return np.cumsum(change[:-1])


def total(intervals: Intervals, weights: Ints) -> Ints:
    """Sums the weights of the intervals that cover each query.

    Arithmetic is modulo 2**64, so the result is exact if the sum fits in int64.
    """
    change = np.zeros(intervals.size + 1, dtype=np.int64)
    np.add.at(change, intervals.first, weights)
    np.subtract.at(change, intervals.end, weights)
    return np.cumsum(change[:-1])


def latest(intervals: Intervals) -> Ints:
    """Returns the index of the last interval that covers each query, or −1 if none does.

    Among the intervals that start before a query, the last one also ends last. If it has already
    ended, so have all the others.
    """
    newest = np.full(intervals.size + 1, -1, dtype=np.int64)
    newest[intervals.first] = np.arange(len(intervals.first))  # the last assignment wins
    newest = np.maximum.accumulate(newest[:-1])
    if len(intervals.end):
        newest[intervals.end[newest] <= np.arange(intervals.size)] = -1
    return newest


def max_keys(intervals: Intervals, keys: Ints) -> Ints:
    """Returns the largest key that covers each query, or ``NO_VALUE`` if none does.

    Every interval is the union of two runs whose length is a power of two. The keys of a run are
    passed on to its halves, from the longest runs down to single queries.
    """
    greatest = np.full(intervals.size, NO_VALUE, dtype=np.int64)
    levels = _log2(intervals.end - intervals.first)
    for level in range(int(levels.max()) if len(levels) else -1, -1, -1):
        at_level = np.flatnonzero(levels == level)
        if len(at_level):
            np.maximum.at(greatest, intervals.first[at_level], keys[at_level])
            np.maximum.at(greatest, intervals.end[at_level] - (1 << level), keys[at_level])
        if level:
            half = 1 << (level - 1)
            np.maximum(greatest[half:], greatest[:-half].copy(), out=greatest[half:])
    return greatest


def top_ranks(intervals: Intervals, ranks: Ints, k: int) -> Ints:
    """Returns the ``k`` largest ranks that cover each query, with shape (queries, k).

    Ranks must be distinct and non-negative. Rows are padded with −1. Uses the same algorithm as
    ``max_keys``.
    """
    best = np.full((intervals.size, k), -1, dtype=np.int64)
    levels = _log2(intervals.end - intervals.first)
    for level in range(int(levels.max()) if len(levels) else -1, -1, -1):
        at_level = np.flatnonzero(levels == level)
        if len(at_level):
            first, end = intervals.first[at_level], intervals.end[at_level] - (1 << level)
            cells = np.concatenate([first, end])
            best = _merge_top_k(
                best, _top_k_by_cell(cells, np.tile(ranks[at_level], 2), intervals.size, k)
            )
        if level:
            half = 1 << (level - 1)
            shifted = np.full_like(best, -1)
            shifted[half:] = best[:-half]
            best = _merge_top_k(best, shifted)
    return best


def _log2(lengths: Ints) -> np.ndarray[tuple[int], np.dtype[np.int8]]:
    return (np.frexp(lengths.astype(np.float64))[1] - 1).astype(np.int8)


def _merge_top_k(a: Ints, b: Ints) -> Ints:
    if a.shape[1] == 1:
        return np.maximum(a, b)
    candidates = -np.sort(-np.concatenate([a, b], axis=1), axis=1)
    candidates[:, 1:][candidates[:, 1:] == candidates[:, :-1]] = -1
    return -np.sort(-candidates, axis=1)[:, : a.shape[1]]


def _top_k_by_cell(cells: Ints, ranks: Ints, size: int, k: int) -> Ints:
    by_cell = np.full((size, k), -1, dtype=np.int64)
    order = np.lexsort((-ranks, cells))
    cells, ranks = cells[order], ranks[order]
    is_duplicate = np.zeros(len(cells), dtype=bool)
    is_duplicate[1:] = (cells[1:] == cells[:-1]) & (ranks[1:] == ranks[:-1])
    cells, ranks = cells[~is_duplicate], ranks[~is_duplicate]
    starts = np.searchsorted(cells, cells)
    position = np.arange(len(cells)) - starts
    in_top_k = position < k
    by_cell[cells[in_top_k], position[in_top_k]] = ranks[in_top_k]
    return by_cell
