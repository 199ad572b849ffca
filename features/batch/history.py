"""Sorts the events relevant to a spine and determines which queries each event is visible to."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cached_property

import numpy as np
import pyarrow as pa

from tondo.features.batch.covering import last_interval_indexes
from tondo.features.batch.order import argsort_selected, sort_tied_runs
from tondo.features.batch.picks import to_sort_keys
from tondo.features.batch.queries import (
    Intervals,
    Ints,
    Mask,
    SpineQueries,
    cumulative_counts,
    entity_bounds,
    search_ranges,
)
from tondo.features.values.windows import window_start


@dataclass(frozen=True, slots=True)
class EventTimings:
    """Each event's event time, availability time, first visible time (all µs) and sequence."""

    happened: Ints
    available: Ints
    entered: Ints
    sequence: pa.Array | None


@dataclass(slots=True)
class EventHistory:
    """The events of the queried entities, sorted by entity and then by time.

    ``rows`` are indices into the original block. ``joined`` marks events that tie with the previous
    event and must be ordered by value. ``first`` is the first query that sees each event.
    ``lag`` is the offset in µs from a query's as-of time to its row's own time.
    ``coarse_quantiles`` collects the names of the aggregations that round too much.
    """

    rows: Ints
    codes: Ints
    times: Ints
    joined: Mask
    first: Ints
    questions: SpineQueries
    _bounds: Ints
    lag: int = 0
    coarse_quantiles: set[str] = field(default_factory=set)
    _covering: dict[tuple[int | None, int | None], VisibleEvents] = field(default_factory=dict)

    @classmethod
    def build(
        cls,
        codes: Ints,
        moments: EventTimings,
        questions: SpineQueries,
        *,
        inclusive: bool,
        lag: int = 0,
    ) -> EventHistory:
        """Builds the history. ``codes`` holds each event's entity code, or −1 if not queried."""
        rows, codes, times, is_tied = sort_events(codes, moments)
        bounds = entity_bounds(codes, len(questions.bounds) - 1)
        events_before = _count_events_before(
            questions, bounds, times, questions.times, after_equal=inclusive
        )
        # An event counts from the first query with more events before it than its number.
        first_queries = cumulative_counts(events_before, len(rows))
        if moments.entered is not moments.happened:
            _delay_late_events(
                first_queries, codes, times, moments.entered[rows], questions, inclusive
            )
        return cls(rows, codes, times, is_tied, first_queries, questions, bounds, lag)

    def visible_events(self, window: int | None, hop: int | None) -> VisibleEvents:
        """Returns the events visible to at least one query. ``window`` and ``hop`` are in µs."""
        if (window, hop) not in self._covering:
            end = self._end(window, hop)
            intervals = Intervals(self.first, end, self.questions.size)
            all_events = VisibleEvents(intervals, slice(None), self.rows)
            # An empty interval is harmless, but one that ends before it begins is not.
            self._covering[window, hop] = all_events.chosen(self.first <= end)
        return self._covering[window, hop]

    def shifted_events(self, window: int, ending: int, hop: int | None) -> VisibleEvents:
        """Like ``visible_events``, for a window that ends ``ending`` µs before each query."""
        # An event enters when it would leave a window of length ``ending``.
        first = np.maximum(self.first, self._end(ending, hop))
        end = self._end(window + ending, hop)
        all_events = VisibleEvents(
            Intervals(first, end, self.questions.size), slice(None), self.rows
        )
        return all_events.chosen(first <= end)

    def ties(self, events: VisibleEvents) -> Mask:
        """Marks the adjacent pairs of ``events`` that tie, and must be ordered by value."""
        if not self.joined.any():
            return np.zeros(max(len(events.rows) - 1, 0), dtype=bool)
        return _equals_previous(np.cumsum(np.concatenate([[0], ~self.joined]))[events.events])

    def _end(self, window: int | None, hop: int | None) -> Ints:
        if window is None or hop is None:
            return np.repeat(self.questions.bounds[1:], np.diff(self._bounds))
        starts = window_start(self.questions.times, window, hop)
        expired_counts = _count_events_before(self.questions, self._bounds, self.times, starts)
        return cumulative_counts(expired_counts, len(self.rows))


@dataclass(frozen=True)
class VisibleEvents:
    """Events visible to at least one query, with their intervals, history positions and rows."""

    intervals: Intervals
    events: Ints | slice
    rows: Ints

    def chosen(self, selection: Mask | Ints) -> VisibleEvents:
        """Returns the events selected by a mask or by indices."""
        if selection.dtype == bool and selection.all():
            return self
        indices: Ints = (
            np.flatnonzero(selection) if selection.dtype == bool else np.asarray(selection)
        )
        events = indices if isinstance(self.events, slice) else self.events[indices]
        return VisibleEvents(self.intervals.chosen(indices), events, self.rows[indices])

    def over(self, intervals: Intervals) -> VisibleEvents:
        """Returns a copy with different intervals."""
        return VisibleEvents(intervals, self.events, self.rows)

    @cached_property
    def latest(self) -> Ints:
        """The index of each query's latest visible event, or −1 if no event is visible."""
        return last_interval_indexes(self.intervals)

    @cached_property
    def latest_rows(self) -> pa.Array:
        """The row index of each query's latest visible event, or null if it has none."""
        latest_indexes = self.latest
        if not len(self.rows):
            return pa.nulls(len(latest_indexes), pa.int64())
        return pa.array(self.rows[latest_indexes], mask=latest_indexes < 0)


def sort_events(codes: Ints, timings: EventTimings) -> tuple[Ints, Ints, Ints, Mask]:
    """Sorts events by entity and time, skipping those with code −1.

    Returns their rows, codes and event times, and a mask of the adjacent pairs that still tie.
    """
    rows = argsort_selected(codes, timings.happened, codes >= 0)
    codes, times = codes[rows], timings.happened[rows]
    return rows, codes, times, _order_ties(rows, codes, times, timings)


def _order_ties(rows: Ints, codes: Ints, times: Ints, timings: EventTimings) -> Mask:
    """Breaks event-time ties in place, by availability time and then by sequence.

    ``codes`` and ``times`` are in the order of ``rows``. Returns the remaining ties.
    """
    is_tied = _equals_previous(codes) & _equals_previous(times)
    keys: tuple[Ints | Mask, ...] = (timings.available,)
    if timings.sequence is not None:
        has_sequence = np.asarray(timings.sequence.is_valid().to_numpy(zero_copy_only=False))
        keys = (to_sort_keys(timings.sequence), has_sequence, *keys)
    if is_tied.any():
        sort_tied_runs(rows, is_tied, lambda tied_rows: [key[tied_rows] for key in keys])
        for key in keys:
            is_tied &= _equals_previous(key[rows])
    return is_tied


def _delay_late_events(
    starts: Ints,
    codes: Ints,
    times: Ints,
    visible_at: Ints,
    queries: SpineQueries,
    inclusive: bool,
) -> None:
    """Advances ``starts`` in place, so that late events are invisible until they are available."""
    late_indexes = np.flatnonzero(visible_at > times)
    if len(late_indexes):
        end = queries.bounds[codes[late_indexes] + 1]
        starts[late_indexes] = search_ranges(
            queries.times,
            starts[late_indexes],
            end,
            visible_at[late_indexes],
            after_equal=not inclusive,
        )


def _count_events_before(
    queries: SpineQueries, bounds: Ints, times: Ints, cutoffs: Ints, *, after_equal: bool = False
) -> Ints:
    """Counts the events before each query's time, including earlier entities' events."""
    low, high = bounds[queries.codes], bounds[queries.codes + 1]
    return search_ranges(times, low, high, cutoffs, after_equal=after_equal)


def _equals_previous(numbers: Ints | Mask) -> Mask:
    return np.asarray(numbers[1:] == numbers[:-1])
