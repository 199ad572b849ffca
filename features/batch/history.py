"""The events that matter for a spine, in order, and the questions for which each of them counts."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cached_property

import numpy as np
import pyarrow as pa

from tondo.features.batch.covering import latest
from tondo.features.batch.order import by_code_and_time, resort_runs
from tondo.features.batch.picks import numbers_or_ranks
from tondo.features.batch.queries import (
    Intervals,
    Ints,
    Mask,
    Questions,
    bounds_of,
    count_up_to,
    place_within,
)
from tondo.features.values.windows import window_start


@dataclass(frozen=True, slots=True)
class Moments:
    """When each event of a block happened, was available and first counts (µs); its sequence."""

    happened: Ints
    available: Ints
    entered: Ints
    sequence: pa.Array | None


@dataclass(slots=True)
class History:
    """The events of the entities in some questions, sorted by entity, from first to last.

    ``rows`` are their rows in the original block. ``joined`` is true for an event that only its
    value can order against the one before. ``first`` is the first question for which each counts.
    """

    rows: Ints
    codes: Ints
    times: Ints
    joined: Mask
    first: Ints
    questions: Questions
    _bounds: Ints
    _covering: dict[tuple[int | None, int | None], Covering] = field(default_factory=dict)

    @classmethod
    def of(cls, codes: Ints, moments: Moments, questions: Questions, *, inclusive: bool) -> History:
        """The history for the questions; ``codes`` are by event, −1 for an entity without any."""
        rows = _ordered(codes, moments.happened)
        codes, times = codes[rows], moments.happened[rows]
        joined = _order_ties(rows, codes, times, moments)
        bounds = bounds_of(codes, len(questions.bounds) - 1)
        seen = _events_before(questions, bounds, times, questions.times, after_equal=inclusive)
        # An event counts from the first question with more events before it than its number.
        first = count_up_to(seen, len(rows))
        if moments.entered is not moments.happened:
            _wait(first, codes, times, moments.entered[rows], questions, inclusive)
        return cls(rows, codes, times, joined, first, questions, bounds)

    def covering(self, window: int | None, hop: int | None) -> Covering:
        """The events that count for at least one question; window and hop in µs."""
        if (window, hop) not in self._covering:
            end = self._end(window, hop)
            intervals = Intervals(self.first, end, self.questions.size)
            every = Covering(intervals, slice(None), self.rows)
            # An empty interval is harmless, but one that ends before it begins is not.
            self._covering[window, hop] = every.chosen(self.first <= end)
        return self._covering[window, hop]

    def _end(self, window: int | None, hop: int | None) -> Ints:
        if window is None or hop is None:
            return np.repeat(self.questions.bounds[1:], np.diff(self._bounds))
        starts = window_start(self.questions.times, window, hop)
        gone = _events_before(self.questions, self._bounds, self.times, starts)
        return count_up_to(gone, len(self.rows))


@dataclass(frozen=True)
class Covering:
    """Events that count for some question: their intervals, positions in the history, and rows."""

    intervals: Intervals
    events: Ints | slice
    rows: Ints

    def chosen(self, which: Mask | Ints) -> Covering:
        """Some of them, by a mask or by their positions."""
        if which.dtype == bool and which.all():
            return self
        places: Ints = np.flatnonzero(which) if which.dtype == bool else np.asarray(which)
        events = places if isinstance(self.events, slice) else self.events[places]
        return Covering(self.intervals.chosen(places), events, self.rows[places])

    def over(self, intervals: Intervals) -> Covering:
        """The same events with other intervals."""
        return Covering(intervals, self.events, self.rows)

    @cached_property
    def latest(self) -> Ints:
        """The last of these events that counts for each question; −1 if none does."""
        return latest(self.intervals)

    @cached_property
    def latest_rows(self) -> pa.Array:
        """The row of ``latest``; null if there is none."""
        latest = self.latest
        if not len(self.rows):
            return pa.nulls(len(latest), pa.int64())
        return pa.array(self.rows[latest], mask=latest < 0)


def _ordered(codes: Ints, times: Ints) -> Ints:
    """The events of known entities in order of entity and time."""
    if not len(codes) or int(codes.min()) >= 0:
        return by_code_and_time(codes, times)
    rows = np.flatnonzero(codes >= 0)
    return rows[by_code_and_time(codes[rows], times[rows])]


def _order_ties(rows: Ints, codes: Ints, times: Ints, moments: Moments) -> Mask:
    """Sorts, in place, events with equal times by their available time, then by their sequence.

    ``codes`` and ``times`` are in the order of ``rows``. Returns the remaining ties.
    """
    joined = _same(codes) & _same(times)
    keys: tuple[Ints | Mask, ...] = (moments.available,)
    if moments.sequence is not None:
        is_known = np.asarray(moments.sequence.is_valid().to_numpy(zero_copy_only=False))
        keys = (numbers_or_ranks(moments.sequence), is_known, *keys)
    if joined.any():
        resort_runs(rows, joined, lambda some: [key[some] for key in keys])
        for key in keys:
            joined &= _same(key[rows])
    return joined


def _wait(
    first: Ints, codes: Ints, times: Ints, entered: Ints, questions: Questions, inclusive: bool
) -> None:
    """Moves, in place, the first question of events that count only after they happened."""
    late = np.flatnonzero(entered > times)
    if len(late):
        end = questions.bounds[codes[late] + 1]
        first[late] = place_within(
            questions.times, first[late], end, entered[late], after_equal=not inclusive
        )


def _events_before(
    questions: Questions, bounds: Ints, times: Ints, moments: Ints, *, after_equal: bool = False
) -> Ints:
    """The number of events before a time given by question, including those of earlier entities."""
    low, high = bounds[questions.codes], bounds[questions.codes + 1]
    return place_within(times, low, high, moments, after_equal=after_equal)


def _same(numbers: Ints | Mask) -> Mask:
    return np.asarray(numbers[1:] == numbers[:-1])
