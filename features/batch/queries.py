"""The questions of a spine, and the intervals of questions for which events count.

A question is a row of the spine with a key and a time. Questions are sorted by (entity, time), so
an event counts for a run of them: from the first after both its event time and its available time
to the last before its hop leaves the window. Every event is therefore an interval of question
numbers, and an aggregation is a sum or an extreme over the intervals that cover a question.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.batch.order import by_code_and_time

Ints = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class Intervals:
    """Events as half-open intervals ``[first, end)`` of question numbers; ``size`` questions.

    ``first`` is at most ``end``; if they are equal, the event counts for no question. Events are
    sorted by entity, then by event time, so within an entity ``end`` never decreases.
    """

    first: Ints
    end: Ints
    size: int

    def chosen(self, which: Mask | Ints) -> Intervals:
        """Some of them, in the same order."""
        return Intervals(self.first[which], self.end[which], self.size)

    def runs(self) -> tuple[Ints, Ints] | None:
        """The run of events ``[low, high)`` that covers each question; None if not all are runs."""
        if not (_is_sorted(self.first) and _is_sorted(self.end)):
            return None
        return count_up_to(self.end, self.size), count_up_to(self.first, self.size)


def _is_sorted(numbers: Ints) -> bool:
    return bool((numbers[1:] >= numbers[:-1]).all())


def count_up_to(numbers: Ints, size: int) -> Ints:
    """How many of the numbers are at most 0, 1, …, size − 1."""
    counts = np.bincount(numbers, minlength=size + 1)[:size]
    return np.cumsum(counts, out=counts)


class Questions:
    """The rows of a spine that have a key and a time, sorted.

    ``codes`` are the numbers of their entities, ``times`` UTC µs. ``bounds`` are the first question
    of every entity, followed by the number of questions. The constructor takes all rows of the
    spine; rows without an entity have the code −1.
    """

    def __init__(self, codes: Ints, times: Ints, valid: Mask, entities: int) -> None:
        rows = np.flatnonzero(valid & (codes >= 0))
        self.rows = rows[by_code_and_time(codes[rows], times[rows])]
        self.codes = codes[self.rows]
        self.times = times[self.rows]
        self.size = len(self.rows)
        self.bounds = bounds_of(self.codes, entities)
        self._place: pa.Array | None = None

    def spread(self, values: pa.Array, rows: int) -> pa.Array:
        """Spreads values by question over the rows of the spine; null for rows without one."""
        if self._place is None:
            place = np.full(rows, -1, dtype=np.int64)
            place[self.rows] = np.arange(self.size)
            self._place = pa.array(place, mask=place < 0)
        return values.take(self._place)

    def spread_mask(self, mask: Mask, rows: int) -> Mask:
        """The same for a mask; false for rows without a question."""
        spread = np.zeros(rows, dtype=bool)
        spread[self.rows] = mask
        return spread


def bounds_of(codes: Ints, entities: int) -> Ints:
    """Where each entity begins among sorted codes, followed by the number of codes."""
    return np.searchsorted(codes, np.arange(entities + 1))


def place_within(
    times: Ints, low: Ints, high: Ints, moments: Ints, *, after_equal: bool = False
) -> Ints:
    """The position of each wanted time between ``low`` and ``high``, where ``times`` are sorted.

    It is before equal times, or after them with ``after_equal``.
    """
    before: Callable[..., Any] = np.less_equal if after_equal else np.less
    places = low.copy()
    longest = int((high - low).max()) if len(low) else 0
    for step in (1 << bit for bit in reversed(range(longest.bit_length()))):
        last = places + (step - 1)
        is_passed = (last < high) & before(times.take(last, mode="clip"), moments)
        places += is_passed * step  # a masked addition takes several times as long
    return places


def entity_codes(spine: list[pa.Array], events: list[pa.Array]) -> tuple[Ints, Ints, int]:
    """The number of the entity in each row of the spine and of the events, and how many there are.

    −1 means null or unknown. Numbers have the order of the keys, so events that are sorted by key
    are sorted by number. Both sides must have the same key columns, in order and type.
    """
    of_spine, of_events, size = _codes(spine[0], events[0])
    for left, right in zip(spine[1:], events[1:], strict=True):
        a, b, more = _codes(left, right)
        of_spine, of_events = _combined(of_spine, a, more), _combined(of_events, b, more)
        distinct = np.unique(of_spine[of_spine >= 0])
        of_spine, of_events = _dense(of_spine, distinct), _dense(of_events, distinct)
        size = len(distinct)
    return of_spine, of_events, size


def _codes(left: pa.Array, right: pa.Array) -> tuple[Ints, Ints, int]:
    distinct = left.unique().drop_null()
    distinct = distinct.take(pc.sort_indices(distinct))
    return _numbers(left, distinct), _numbers(right, distinct), len(distinct)


def _numbers(column: pa.Array, distinct: pa.Array) -> Ints:
    codes = pc.fill_null(pc.index_in(column, value_set=distinct, skip_nulls=True), -1)
    return np.asarray(codes.to_numpy(zero_copy_only=False), dtype=np.int64)


def _combined(left: Ints, right: Ints, size: int) -> Ints:
    return np.where((left < 0) | (right < 0), -1, left * size + right)


def _dense(codes: Ints, distinct: Ints) -> Ints:
    if not len(distinct):
        return np.full(len(codes), -1, dtype=np.int64)
    place = np.minimum(np.searchsorted(distinct, codes), len(distinct) - 1)
    return np.where((codes >= 0) & (distinct[place] == codes), place, -1)


def numbers_of(array: Any) -> Ints:
    """An Arrow column of integers or times as int64; null is 0."""
    if pa.types.is_timestamp(array.type):
        array = array.cast(pa.int64())
    return np.asarray(pc.fill_null(array, 0).to_numpy(zero_copy_only=False), dtype=np.int64)
