"""Aggregates one expression over one window, reusing intermediate results."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.collections import BoundedMap
from tondo.features.algebra.compiled import AggregationInput, CompiledAggregation
from tondo.features.algebra.ranking import Quantile
from tondo.features.batch import covering, groups
from tondo.features.batch.event_values import EventValues
from tondo.features.batch.event_windows import input_sort_keys, keep_newest
from tondo.features.batch.history import EventHistory, VisibleEvents
from tondo.features.batch.map_lookups import look_up_groups
from tondo.features.batch.map_reductions import Reductions, reduce_groups
from tondo.features.batch.order import sort_tied_runs
from tondo.features.batch.queries import Intervals, Ints, Mask
from tondo.features.batch.sums import AggregateResult, count_events
from tondo.features.language.aggregation_kinds import KINDS


class WindowSeries:
    """Aggregates one expression over one window for every query.

    ``events`` come from ``window_events``. ``inputs`` is aligned with the rows of the event
    block. ``ttl`` is in µs, and is None for time windows.
    """

    def __init__(
        self,
        events: VisibleEvents,
        inputs: AggregationInput,
        history: EventHistory,
        ttl: int | None,
    ) -> None:
        self._inputs = inputs
        self._history = history
        self._ttl = ttl
        self._events = self._window_events = events
        is_aggregated = inputs.chosen if inputs.failed is None else inputs.chosen & ~inputs.failed
        if not is_aggregated.all():
            self._events = self._events.chosen(is_aggregated[self._events.rows])

    def answer(self, slot: CompiledAggregation) -> AggregateResult:
        """Computes an aggregation for every query. Expired and failed values are null."""
        is_grouped = self._inputs.groups is not None
        result = self._aggregate_by_group(slot) if is_grouped else self._aggregate(slot)
        return self._masked(result)

    def answers(
        self,
        slots: Sequence[CompiledAggregation],
        reductions: Mapping[str, Reductions],
        keys: Mapping[str, pa.Array],
    ) -> Iterator[tuple[str, AggregateResult]]:
        """Yields each aggregation by name, or in its place the given reductions of its map.

        A map in ``keys`` gets only the entry for each query's key.
        """
        for slot in slots:
            if slot.name in keys:
                yield slot.name, self._masked(self._look_up(slot, keys[slot.name]))
            elif calls := reductions.get(slot.name):
                results = reduce_groups(self._grouped(slot), calls, is_count=slot.is_count)
                yield from ((name, self._masked(result)) for name, result in results)
            else:
                yield slot.name, self.answer(slot)

    def _masked(self, result: AggregateResult) -> AggregateResult:
        result = _with_errors(result, self._overdrawn_mask)
        return _with_errors(_mask_out(result, self.expired_mask), self._error_mask)

    def _look_up(self, slot: CompiledAggregation, keys: pa.Array) -> AggregateResult:
        can_fail = isinstance(slot.inner, BoundedMap) and not isinstance(slot.inner, Quantile)
        if slot.spec.kind == "sum" and slot.dtype == "int":
            largest = max(abs(x.as_py() or 0) for x in pc.min_max(self._inputs.values).values())
            can_fail = largest * len(self._events.rows) >= 1 << 63
        return look_up_groups(self._grouped(slot), self._history.questions, keys, can_fail=can_fail)

    def _aggregate(self, slot: CompiledAggregation) -> AggregateResult:
        if self._inputs.values is None:
            return count_events(
                self._events.intervals, _select_signs(self._inputs.signs, self._events)
            )
        return _run_kernel(slot, self._values)

    def _aggregate_by_group(self, slot: CompiledAggregation) -> AggregateResult:
        return groups.aggregate_by_group(
            self._grouped(slot), is_count=slot.is_count, uses_query_time=slot.decay is not None
        )

    def _grouped(self, slot: CompiledAggregation) -> groups.GroupedEvents:
        assert self._inputs.groups is not None
        visible_events = self._events
        names = self._inputs.groups.take(pa.array(visible_events.rows))

        def aggregate_group(
            group_intervals: Intervals, events: Ints, queries: Ints
        ) -> AggregateResult:
            if self._inputs.values is None:
                return count_events(group_intervals)
            group_events = visible_events.chosen(events).over(group_intervals)
            return _run_kernel(slot, self._select_values(group_events, queries))

        entities = self._history.codes[visible_events.events]
        return groups.GroupedEvents(visible_events.intervals, names, entities, aggregate_group)

    @cached_property
    def _values(self) -> EventValues:
        return self._select_values(self._events)

    def _select_values(
        self, visible_events: VisibleEvents, queries: Ints | None = None
    ) -> EventValues:
        assert self._inputs.values is not None
        non_null_events = self._drop_nulls(visible_events)
        signs = _select_signs(self._inputs.signs, non_null_events)
        return EventValues(
            non_null_events, self._history, self._inputs.values, signs, self._inputs.groups, queries
        )

    def _drop_nulls(self, visible_events: VisibleEvents) -> VisibleEvents:
        """Filters out events whose value is null."""
        values = self._inputs.values
        if values is None or not values.null_count:
            return visible_events
        is_valid = np.asarray(values.is_valid().to_numpy(zero_copy_only=False))
        return visible_events.chosen(is_valid[visible_events.rows])

    @cached_property
    def _failed_events(self) -> VisibleEvents | None:
        """The events whose value could not be computed."""
        failure_mask, events = self._inputs.failed, self._window_events
        return None if failure_mask is None else events.chosen(failure_mask[events.rows])

    @cached_property
    def _overdrawn_mask(self) -> Mask | None:
        """A mask of the queries that see more retractions than events."""
        if (signs := self._inputs.signs) is None:
            return None
        events = self._drop_nulls(self._events)
        mask = covering.sum_weights(events.intervals, signs[events.rows]) < 0
        return mask if mask.any() else None

    @cached_property
    def _error_mask(self) -> Mask | None:
        if self._failed_events is None or not len(self._failed_events.intervals.first):
            return None
        has_failed_event = covering.count(self._failed_events.intervals) > 0
        return (
            has_failed_event if self.expired_mask is None else has_failed_event & ~self.expired_mask
        )

    @cached_property
    def expired_mask(self) -> Mask | None:
        """A mask of the queries whose newest event is older than the TTL."""
        if self._ttl is None:
            return None
        newest_indexes = self._newest_event_indexes(
            self._drop_nulls(self._events) if self._inputs.placed is None else self._window_events
        )
        if self._failed_events is not None:
            newest_indexes = np.maximum(
                newest_indexes, self._newest_event_indexes(self._failed_events)
            )
        if not len(self._history.times):
            return newest_indexes >= 0
        age = self._history.questions.times - self._history.times[newest_indexes]
        return np.asarray((newest_indexes >= 0) & (age > self._ttl))

    def _newest_event_indexes(self, visible_events: VisibleEvents) -> Ints:
        newest_indexes = visible_events.latest
        if isinstance(visible_events.events, slice) or not len(visible_events.events):
            return newest_indexes
        return np.where(newest_indexes < 0, -1, visible_events.events[newest_indexes])


def window_events(
    slot: CompiledAggregation, inputs: AggregationInput, history: EventHistory
) -> VisibleEvents:
    """Returns the events with the queries in whose window they are."""
    spec = slot.spec
    if spec.window is not None and spec.ending is not None:
        return history.shifted_events(spec.window, spec.ending, slot.hop)
    events = history.visible_events(slot.window, slot.hop)
    if spec.event_count is None or inputs.placed is None:
        return events
    if not inputs.placed.all():
        events = events.chosen(inputs.placed[events.rows])
    if (is_tied := history.ties(events)).any():
        order, rows = np.arange(len(events.rows)), events.rows
        sort_tied_runs(order, is_tied, lambda tied: input_sort_keys(inputs, rows[tied]))
        events = events.chosen(order)
    return events.over(keep_newest(events.intervals, spec.event_count))


def _select_signs(signs: Ints | None, visible_events: VisibleEvents) -> Ints | None:
    return None if signs is None else signs[visible_events.rows]


def _mask_out(result: AggregateResult, mask: Mask | None) -> AggregateResult:
    if mask is None:
        return result
    null = pa.scalar(None, result.values.type)
    values = pc.if_else(pa.array(mask), null, result.values)
    errors = None if result.errors is None else result.errors & ~mask
    return AggregateResult(values, errors)


def _with_errors(result: AggregateResult, errors: Mask | None) -> AggregateResult:
    if errors is None:
        return result
    values = _mask_out(result, errors).values
    return AggregateResult(values, errors if result.errors is None else errors | result.errors)


def _run_kernel(slot: CompiledAggregation, values: EventValues) -> AggregateResult:
    result: AggregateResult = KINDS[slot.spec.kind].kernel(slot, values)
    return result
