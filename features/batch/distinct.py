"""Exact and approximate distinct counts; their memory grows with the events, not the questions.

If several events with the same value cover a question, only the last of them may count there. Each
interval is therefore cut off where a later one with the same value begins, and the rest is summed.
"""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from tondo.features.algebra.collections import value_text
from tondo.features.algebra.compiled import plain
from tondo.features.algebra.hyperloglog import RANKS, REGISTERS, estimates, place_of
from tondo.features.batch import covering
from tondo.features.batch.order import by_pair
from tondo.features.batch.queries import Intervals, Ints
from tondo.features.batch.sums import Finished
from tondo.features.language.aggregations import MAX_DISTINCT

_AT_A_TIME = 4_096


def distinct(intervals: Intervals, values: pa.Array, entities: Ints) -> Finished:
    """The number of distinct values; an error above 10,000."""
    codes, _ = text_codes(values)
    order, pair = by_pair(entities, codes)
    counts = covering.count(_apart(intervals.chosen(order), pair))
    errors = counts > MAX_DISTINCT
    return Finished(pa.array(counts, mask=errors), errors if errors.any() else None)


def _apart(intervals: Intervals, pair: Ints) -> Intervals:
    """Cuts intervals off so that they cover the same questions, but none twice for a pair.

    They must be sorted by pair, then by their end.
    """
    # Shifted so that no pairs overlap: the smallest of all later firsts is then of the same pair.
    shift = pair * (intervals.size + 1)
    first = intervals.first + shift
    later = np.minimum.accumulate(first[::-1])[::-1]
    end = intervals.end.copy()
    np.minimum(end[:-1], later[1:] - shift[:-1], out=end[:-1])
    return Intervals(intervals.first, np.maximum(intervals.first, end), intervals.size)


def approx_distinct(intervals: Intervals, values: pa.Array, entities: Ints) -> Finished:
    """The approximate number of distinct values, by the highest ranks as of each question."""
    unique = values.unique()
    places = np.array([place_of(v) for v in plain(unique, float_or_none(unique))] or [(0, 0)])
    codes = values.dictionary_encode().indices.to_numpy(zero_copy_only=False)
    register, rank = places[codes].T
    order, pair = by_pair(entities, register)
    return Finished(pa.array(_estimated(*_changes(intervals.chosen(order), pair, rank[order]))))


def _changes(intervals: Intervals, pair: Ints, rank: Ints) -> tuple[Ints, Ints, int]:
    """Where registers begin and cease to hold at least a rank: sorted question · RANKS + rank.

    Each rank is half as likely as the one before, so all ranks together cost twice the events.
    """
    begins, ceases = [np.zeros(0, dtype=np.int64)], [np.zeros(0, dtype=np.int64)]
    for least in range(1, int(rank.max(initial=0)) + 1):
        some = np.flatnonzero(rank >= least)
        intervals, pair, rank = intervals.chosen(some), pair[some], rank[some]
        apart = _apart(intervals, pair)
        apart = apart.chosen(apart.first < apart.end)
        begins.append(apart.first * RANKS + least)
        ceases.append(apart.end * RANKS + least)
    return np.sort(np.concatenate(begins)), np.sort(np.concatenate(ceases)), intervals.size


def _estimated(begins: Ints, ceases: Ints, size: int) -> Ints:
    """The estimate for each question, a few thousand of them at a time."""
    counts = np.empty(size, dtype=np.int64)
    before = np.zeros(RANKS, dtype=np.int64)
    for start in range(0, size, _AT_A_TIME):
        end = min(start + _AT_A_TIME, size)
        at_least = _by_cell(begins, start, end) - _by_cell(ceases, start, end)
        at_least[0] += before
        np.cumsum(at_least, axis=0, out=at_least)
        before = at_least[-1].copy()
        at_least[:, 0] = REGISTERS
        at_least[:, :-1] -= at_least[:, 1:]
        counts[start:end] = estimates(at_least)
    return counts


def _by_cell(changes: Ints, start: int, end: int) -> Ints:
    """The number of changes at some questions, as (questions, RANKS)."""
    first, last = np.searchsorted(changes, [start * RANKS, end * RANKS])
    cells = changes[first:last] - start * RANKS
    return np.bincount(cells, minlength=(end - start) * RANKS).reshape(-1, RANKS)


def text_codes(values: pa.Array) -> tuple[Ints, pa.Array]:
    """A number for every value, in the order of the values' texts, and the texts by number."""
    unique = values.unique()
    texts = [value_text(None if v != v else v) for v in plain(unique, float_or_none(unique))]
    ordered = sorted(set(texts))
    place = {text: i for i, text in enumerate(ordered)}
    codes = values.dictionary_encode()
    by_code = np.array([place[t] for t in texts] or [0], dtype=np.int64)
    # unique() and dictionary_encode() give values in the same order, that of first appearance.
    numbers = codes.indices.to_numpy(zero_copy_only=False)
    return by_code[numbers], pa.array(ordered, pa.string())


def float_or_none(values: pa.Array) -> str:
    """The dtype to pass to ``plain``, which here matters only for floats."""
    return "float" if pa.types.is_floating(values.type) else ""
