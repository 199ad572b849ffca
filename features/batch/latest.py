"""Answers ``last`` without a window by a binary search, like an ASOF join.

Unlike the general kernel, it does not sort the spine, and one sort of the events serves any number
of spines.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property

import numpy as np
import pyarrow as pa

from tondo.features.algebra.compiled import AggregationInput
from tondo.features.batch.history import EventTimings, sort_events
from tondo.features.batch.order import argsort_by_code_and_time, sort_tied_runs
from tondo.features.batch.picks import tie_break_keys, values_at
from tondo.features.batch.queries import Ints, Mask, entity_bounds, search_ranges
from tondo.features.batch.sums import AggregateResult
from tondo.features.definitions.plan import ViewPlan


def has_only_latest_values(plan: ViewPlan) -> bool:
    """Checks whether every aggregation is a ``last`` without a window, a group or ``k``."""
    return all(
        spec.kind == "last"
        and spec.window is None
        and spec.event_count is None
        and spec.group is None
        and spec.k is None
        and not spec.includes_request
        for spec in plan.aggregations.values()
    )


class Timeline:
    """Events sorted by entity and time. An event's *rank* is its index in that order.

    ``codes`` holds each event's entity code, or −1 to skip the event. ``rows`` and ``times`` are
    indexed by rank. ``arrival_order`` lists each entity's ranks in the order in which the events
    become visible, and is None if no event is delayed.
    """

    def __init__(self, codes: Ints, timings: EventTimings, entity_count: int) -> None:
        self.rows, codes, self.times, self.is_tied = sort_events(codes, timings)
        bounds = entity_bounds(codes, entity_count)
        # The extra element gives code −1 an empty range.
        self._starts, self._ends = np.append(bounds[:-1], 0), np.append(bounds[1:], 0)
        self.arrival_order: Ints | None = None
        self._visible_times = self.times
        if timings.entered is not timings.happened:
            visible_times = timings.entered[self.rows]
            self.arrival_order = argsort_by_code_and_time(codes, visible_times)
            self._visible_times = visible_times[self.arrival_order]

    def search(self, codes: Ints, times: Ints, inclusive: bool) -> VisibleRanges:
        """Finds the events that are visible to each spine row. A row with code −1 sees none."""
        starts = self._starts[codes]
        ends = search_ranges(
            self._visible_times, starts, self._ends[codes], times, after_equal=inclusive
        )
        return VisibleRanges(self, starts, ends - 1, times)

    def highest_ranks(self, is_candidate: Mask, order: Ints | None = None) -> Ints:
        """Returns the highest rank of a candidate so far, or −1, for each event in arrival order.

        ``is_candidate`` is indexed by row. ``order`` lists the ranks in a new order to rank by.
        """
        ranks = np.arange(len(self.rows))
        if order is not None:
            ranks[order] = ranks.copy()
        ranks[~is_candidate[self.rows]] = -1
        if self.arrival_order is not None:
            ranks = ranks[self.arrival_order]
        return np.maximum.accumulate(ranks, out=ranks)


@dataclass(frozen=True)
class VisibleRanges:
    """Each spine row's time, and its visible events from ``first`` to ``last`` in arrival order.

    A row that sees no event has ``last < first``. Ranks below ``first`` belong to other entities.
    """

    timeline: Timeline
    first: Ints
    last: Ints
    times: Ints

    def newest(self, highest_ranks: Ints | None) -> Ints:
        """Returns each row's highest visible rank. None stands for all events, in order."""
        if highest_ranks is None:
            return self.last
        return np.where(self.last < self.first, -1, highest_ranks[self.last])

    @cached_property
    def last_rows(self) -> pa.Array:
        """The row of the event at ``last``, or null. Most of a view's features share it."""
        return pa.array(self.timeline.rows[self.last], mask=self.last < self.first)


class LatestValues:
    """The latest non-null value of one expression, at any time. ``ttl`` is in µs."""

    def __init__(self, timeline: Timeline, inputs: AggregationInput, ttl: int | None) -> None:
        assert inputs.values is not None
        self._values, self._ttl = inputs.values, ttl
        order = _break_ties_by_value(timeline, inputs.values)
        self._rows = timeline.rows if order is None else timeline.rows[order]
        has_value = inputs.chosen
        if inputs.values.null_count:
            has_value = has_value & inputs.values.is_valid().to_numpy(zero_copy_only=False)
        is_in_order = order is None and timeline.arrival_order is None and has_value.all()
        self._ranks = None if is_in_order else timeline.highest_ranks(has_value, order)
        self._failed_ranks = (
            None if inputs.failed is None else timeline.highest_ranks(inputs.failed)
        )

    def look_up(self, ranges: VisibleRanges) -> AggregateResult:
        """Returns each spine row's value. Any visible failed event is an error, until expiry."""
        if not len(self._rows):
            return AggregateResult(pa.nulls(len(ranges.times), self._values.type))
        if self._ranks is None and self._failed_ranks is None and self._ttl is None:
            return AggregateResult(values_at(ranges.last_rows, self._values))
        ranks = newest_ranks = ranges.newest(self._ranks)
        is_null, errors = ranks < ranges.first, None
        if self._failed_ranks is not None:
            failed_ranks = ranges.newest(self._failed_ranks)
            errors = failed_ranks >= ranges.first
            is_null |= errors
            newest_ranks = np.maximum(ranks, failed_ranks)
        if self._ttl is not None:
            is_expired = ranges.times - ranges.timeline.times[newest_ranks] > self._ttl
            is_null |= is_expired
            errors = None if errors is None else errors & ~is_expired
        rows = pa.array(self._rows[ranks], mask=is_null)
        return AggregateResult(values_at(rows, self._values), errors)


def _break_ties_by_value(timeline: Timeline, values: pa.Array) -> Ints | None:
    """Returns the ranks with simultaneous events sorted by value, or None if there are none."""
    if not timeline.is_tied.any():
        return None

    def sort_keys(ranks: Ints) -> list[Ints]:
        return [tie_break_keys(values.take(pa.array(timeline.rows[ranks])))]

    order = np.arange(len(timeline.rows))
    sort_tied_runs(order, timeline.is_tied, sort_keys)
    return order
