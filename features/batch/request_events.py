"""Computes ``including_request()`` in joins: each spine row is an event that only it can see."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import fields, replace
from functools import cached_property, partial
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.compiled import AggregationInput, CompiledAggregation
from tondo.features.algebra.lists import to_sortable_array
from tondo.features.algebra.view import ViewAlgebra, id_codes, typed_columns
from tondo.features.batch.history import EventHistory, VisibleEvents
from tondo.features.batch.queries import Intervals, Ints, Mask, to_contiguous
from tondo.features.batch.series import WindowSeries, window_events
from tondo.features.batch.sums import AggregateResult
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.request_events import (
    own_columns,
    previous_aggregations,
    previous_columns,
    previous_names,
)
from tondo.features.language.previous import hidden_column
from tondo.features.values.dtypes import to_arrow


class RequestEvents:
    """A spine's rows as events, in the order of ``history.questions``.

    An inclusive join passes ``visible_from``, the time (µs) from which each of ``events`` counts.
    """

    def __init__(
        self,
        plan: ViewPlan,
        events: pa.Table,
        spine: pa.Table,
        history: EventHistory,
        visible_from: Ints | None,
    ) -> None:
        self._plan, self._events, self._spine, self._history = plan, events, spine, history
        self._source, self._queries = plan.view.source, history.questions
        self._visible_from = visible_from

    def aggregate(
        self, slots: Sequence[CompiledAggregation], inputs: AggregationInput, ttl: int | None
    ) -> list[AggregateResult]:
        """Computes aggregations that share their ``inputs`` and window, for every query."""
        slot, history, size = slots[0], self._history, self._queries.size
        own_inputs = slot.take(self._columns, size)
        is_selected = own_inputs.chosen if own_inputs.placed is None else own_inputs.placed
        is_added = is_selected & ~self._is_stored(slot)
        if slot.spec.event_count is not None:  # the request takes one of the places
            slot = replace(slot, spec=replace(slot.spec, event_count=slot.spec.event_count - 1))
        stored, all_inputs = (
            window_events(slot, inputs, history),
            _concat_inputs(inputs, own_inputs),
        )

        def answer_with(events: VisibleEvents) -> list[AggregateResult]:
            events = self._append(events, np.flatnonzero(is_added))
            return [*map(WindowSeries(events, all_inputs, self._full_history, ttl).answer, slots)]

        results, keeps_places = answer_with(stored), slot.spec.event_count is None or is_added.all()
        if keeps_places and ttl is None:
            return results
        series = WindowSeries(window_events(slots[0], inputs, history), inputs, history, ttl)
        if not keeps_places:
            results = [*map(partial(_choose, is_added), results, map(series.answer, slots))]
        if series.expired_mask is not None and series.expired_mask.any():
            # A request that has a value ends the expiry, but does not bring the old events back.
            events = self._append(stored, np.flatnonzero(is_added))
            still_expired = WindowSeries(events, all_inputs, self._full_history, ttl).expired_mask
            starts_anew = series.expired_mask & is_added & ~_mask(still_expired, size)
            alone = answer_with(stored.chosen(np.zeros(len(stored.rows), bool)))
            results = [*map(partial(_choose, starts_anew), alone, results)]
        return results

    @cached_property
    def _columns(self) -> dict[str, pa.Array]:
        """The columns that the aggregations read, with one value per query."""
        time_columns = (self._source.event_time, self._source.available_at)
        names = own_columns(*self._plan.request_aggregations.values())
        times = pa.array(self._queries.times + self._history.lag, to_arrow("time"))
        return {
            **{name: self._spine_column(name) for name in names if name not in time_columns},
            **dict.fromkeys(time_columns, times),
            **self._previous_event_columns(),
        }

    def _spine_column(self, name: str) -> pa.Array:
        column = self._spine.column(self._plan.request_field(name))
        return to_contiguous(column).take(self._queries.rows)

    def _previous_event_columns(self) -> dict[str, pa.Array]:
        names = previous_columns(self._source, self._plan.aggregations.values())
        if not names:
            return {}
        algebra = ViewAlgebra(self._plan.view, previous_aggregations(self._source, names))
        events = self._history.visible_events(None, None)
        values = {
            slot.name: WindowSeries(events, inputs, self._history, None).answer(slot).values
            for slot, inputs in zip(algebra.slots, algebra.take(self._events), strict=True)
        }
        columns = {}
        for name in names:
            value, is_null = (values[each] for each in previous_names(name))
            columns[hidden_column(name, ())] = pc.if_else(is_null, None, value)
        return columns

    @cached_property
    def _full_history(self) -> EventHistory:
        """The stored events followed by the requests, which are newer than any event they see."""
        history, queries = self._history, self._queries
        size = len(history.rows) + queries.size
        is_tied = np.zeros(max(size - 1, 0), dtype=bool)
        is_tied[: len(history.joined)] = history.joined
        return replace(
            history,
            codes=np.concatenate([history.codes, queries.codes]),
            times=np.concatenate([history.times, queries.times + history.lag]),
            joined=is_tied,
        )

    def _append(self, events: VisibleEvents, queries: Ints) -> VisibleEvents:
        """Appends an event for each of ``queries``, with its position in ``_full_history``."""
        old, stored_count = events.intervals, len(self._history.rows)
        first, end = np.concatenate([old.first, queries]), np.concatenate([old.end, queries + 1])
        return VisibleEvents(
            Intervals(first, end, old.size),
            np.concatenate([np.arange(stored_count)[events.events], stored_count + queries]),
            np.concatenate([events.rows, self._events.num_rows + queries]),
        )

    def _is_stored(self, slot: CompiledAggregation) -> Mask:
        """Marks the queries that already see their own event in the aggregation's time window."""
        events, boundary = self._history.visible_events(slot.window, slot.hop), len(self._events)
        is_stored = _sees_equal_code(events, self._id_codes, boundary)
        if self._visible_from is not None:
            # Without an id, a row's own event is one at the same instant with the same inputs.
            has_no_id = self._id_codes[boundary:] < 0
            is_stored |= has_no_id & _sees_equal_code(events, self._content_codes, boundary)
        return is_stored

    @cached_property
    def _content_codes(self) -> Ints:
        """A code for the instant and the inputs of each event and then of each query."""
        assert self._visible_from is not None
        plan, spine_names = self._plan, self._spine.column_names
        names = [name for name in plan.matching_columns if plan.request_field(name) in spine_names]
        instants = pa.array(np.concatenate([self._visible_from, self._queries.times]))
        return _joint_codes([id_codes(instants), *self._column_codes(names).values()])

    @cached_property
    def _id_codes(self) -> Ints:
        """A code for the id of each event and then of each query, or −1 if it has none."""
        names = self._source.id_columns
        if not names or not self._plan.request_ids.keys() <= {*self._spine.column_names}:
            return np.full(len(self._events) + self._queries.size, -1)
        parts = [*self._column_codes(names).values()]
        return np.where(np.minimum.reduce(parts) < 0, -1, _joint_codes(parts))

    def _column_codes(self, names: Sequence[str]) -> Mapping[str, Ints]:
        return {
            name: id_codes(to_sortable_array(pa.concat_arrays([column, self._spine_column(name)])))
            for name, column in typed_columns(self._events, self._source, names).items()
        }


def _joint_codes(columns: Sequence[Ints]) -> Ints:
    """Returns codes that are equal where all the columns' codes are."""
    codes, *others = columns
    for column in others:
        codes = id_codes(pa.array(codes * (len(column) + 1) + column))
    return codes


def _sees_equal_code(events: VisibleEvents, codes: Ints, boundary: int) -> Mask:
    """Marks the queries that see an event with their code. Query codes start at ``boundary``."""
    intervals, query_codes = events.intervals, codes[boundary:]
    is_seen = np.zeros(intervals.size, dtype=bool)
    if query_codes.max(initial=-1) < 0:
        return is_seen
    # Nearly all rows come before their own event, and are ruled out without sorting.
    event_codes, earliest = codes[events.rows], np.full(len(codes) + 1, intervals.size)
    np.minimum.at(earliest, event_codes, intervals.first)
    earliest[-1] = intervals.size
    queries = np.flatnonzero(earliest[query_codes] <= np.arange(intervals.size))
    if len(queries):
        stride = intervals.size + 1
        targets = query_codes[queries] * stride + queries
        started, ended = (
            np.searchsorted(np.sort(event_codes * stride + edge), targets, side="right")
            for edge in (intervals.first, intervals.end)
        )
        is_seen[queries] = started > ended
    return is_seen


def _concat_inputs(stored: AggregationInput, own: AggregationInput) -> AggregationInput:
    def concat(name: str) -> Any:
        left, right = getattr(stored, name), getattr(own, name)
        if left is None and right is None:
            return None
        if isinstance(left, pa.Array):
            return pa.concat_arrays([left, right])
        return np.concatenate([_mask(left, len(stored.chosen)), _mask(right, len(own.chosen))])

    return AggregationInput(*(concat(field.name) for field in fields(AggregationInput)))


def _choose(mask: Mask, then: AggregateResult, otherwise: AggregateResult) -> AggregateResult:
    errors = np.where(mask, _mask(then.errors, len(mask)), _mask(otherwise.errors, len(mask)))
    values = pc.if_else(pa.array(mask), then.values, otherwise.values)
    return AggregateResult(values, errors if errors.any() else None)


def _mask(mask: Mask | None, size: int) -> Mask:
    return np.zeros(size, dtype=bool) if mask is None else mask
