"""Computes ``including_request()`` online, by adding the request to the cached partials."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pyarrow as pa

from tondo.features.algebra.cells import NEVER
from tondo.features.algebra.compiled import CompiledAggregation
from tondo.features.algebra.finishing import WindowReader
from tondo.features.algebra.interface import FAILED, Partial, ValueAndState
from tondo.features.algebra.lists import pack_lists, pack_record
from tondo.features.algebra.newest_events import NULL_EVENT
from tondo.features.algebra.pairs import input_dtypes, pack_pair
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.request_events import (
    own_columns,
    previous_columns,
    previous_names,
)
from tondo.features.errors import DamagedData, ValueStateError
from tondo.features.language.compile_row import compile_row
from tondo.features.language.expressions import Col
from tondo.features.language.previous import hidden_column
from tondo.features.online.reads.derived import DerivedEvaluator, Row
from tondo.features.online.reads.entries import CachedEntity
from tondo.features.online.reads.recent_events import RecentEvents, RequestMatcher
from tondo.features.online.reads.views import ViewReader, request_dependents
from tondo.features.values.dtypes import DType, field_dtypes, is_list, to_arrow
from tondo.features.values.windows import window_start


def create_view_reader(plan: ViewPlan) -> ViewReader:
    """Returns the reader for a view, which includes the request if a feature asks for that."""
    return RequestEventReader(plan) if plan.request_aggregations else ViewReader(plan)


class RequestEventReader(ViewReader):
    """Reads a view in which the request counts as an event."""

    def __init__(self, plan: ViewPlan) -> None:
        super().__init__(plan)
        self.includes_request = True
        source, aggregations = plan.view.source, plan.request_aggregations
        slots = {slot.name: slot for slot in self.slots}
        positions = {name: position for position, name in enumerate(self.names)}
        self._time_columns = (source.event_time, source.available_at)
        columns = [*own_columns(*aggregations.values()), *source.id_columns]
        self._fields = {name: plan.request_field(name) for name in columns}
        self._previous_columns, schema = [], dict(source.view_columns)
        for name in previous_columns(source, aggregations.values()):
            value_slot, null_slot = (slots[each] for each in previous_names(name))
            self._previous_columns.append((hidden_column(name, ()), value_slot, null_slot))
            schema[hidden_column(name, ())] = schema[name]
        self._included = [
            (positions[name], slots[name], _compile_input(slots[name], schema))
            for name in aggregations
        ]
        self._matcher = RequestMatcher(plan)
        self._request_windows = {(slot.window, slot.hop or 1) for _, slot, _ in self._included}
        self._dependents = [
            (positions[name], DerivedEvaluator(expr, plan.schema, positions))
            for name, expr in request_dependents(plan).items()
        ]
        for spec in (slots[name].spec for name in aggregations):
            self.expressions += [(expr, schema) for expr in spec.expressions()]
        self._cache_partials(len(aggregations))

    def with_request(
        self, values: list[ValueAndState], entry: CachedEntity, row: Row, as_of: int, now: int
    ) -> list[ValueAndState]:
        return self._add_request(values, entry, row, as_of, now)[0]

    def may_count_twice(self, entry: CachedEntity, row: Row, now: int) -> bool:
        if now <= entry.coverage.floor:
            return False
        event = {column: row.get(field) for column, field in self._fields.items()}
        try:
            return self._match(self._stored_state(entry, now)[2], event, now)[1]
        except DamagedData:
            return False  # the values are errors

    def certain_values(self, entry: CachedEntity, row: Row, now: int) -> list[ValueAndState] | None:
        values, is_ambiguous = self._add_request(self.values(entry, now), entry, row, now, now)
        return None if is_ambiguous else values

    def _match(self, recent: RecentEvents, event: Row, as_of: int) -> tuple[int | None, bool]:
        starts = [
            NEVER if w is None else window_start(as_of, w, hop) for w, hop in self._request_windows
        ]
        return self._matcher.match(recent, event, min(starts), as_of)

    def _add_request(
        self, values: list[ValueAndState], entry: CachedEntity, row: Row, as_of: int, now: int
    ) -> tuple[list[ValueAndState], bool]:
        """Returns the values with the request, and whether they may count it twice."""
        if values is self.unknown:
            return values, False
        event = {column: row.get(field) for column, field in self._fields.items()}
        try:
            partials, previous_event, recent = self._stored_state(entry, as_of)
            stored_at, is_ambiguous = self._match(recent, event, as_of)
        except DamagedData:
            return self.unknown, False
        event.update(previous_event)
        for name in self._time_columns:
            event[name] = now
        values, order = list(values), (now, now, None)
        for (position, slot, read_input), partial in zip(self._included, partials, strict=True):
            if stored_at is not None and (
                slot.window is None or stored_at >= window_start(as_of, slot.window, slot.hop or 1)
            ):
                continue
            if (value := read_input(event)) is None:
                continue
            is_expired = values[position][1] == "expired"
            if is_expired and not self.slots.stored(slot.name).advances_time(value):
                continue
            stored = slot.algebra.empty() if is_expired else partial
            result, state = slot.algebra.result(slot.algebra.add(stored, value, order))
            values[position] = (slot.decay(result, now) if slot.decay else result), state
        for position, evaluator in self._dependents:
            values[position] = evaluator.value(values, {}, now)
        return values, is_ambiguous

    def _stored_state(
        self, entry: CachedEntity, query_time: int
    ) -> tuple[list[Partial], Row, RecentEvents]:
        """Returns the partials without the request, the event before it, and the recent events."""
        row, cached = entry.row, entry.partials
        if cached is not None and cached[0] <= query_time < cached[1]:
            return cached[2], cached[3], cached[4]
        cells, stored = entry.cells(), entry.coverage.slots.stored

        def read(slot: CompiledAggregation) -> Partial:
            return WindowReader([stored(slot.name)]).partial(cells, query_time)

        def finish(slot: CompiledAggregation) -> Any:
            return slot.algebra.finish(read(slot))

        partials = [read(slot) for _, slot, _ in self._included]
        previous_event = {
            column: None if finish(null_slot) else finish(value_slot)
            for column, value_slot, null_slot in self._previous_columns
        }
        state = partials, previous_event, RecentEvents(entry, query_time, self._matcher.compared)
        if row is not None and row.begins <= query_time < row.ends:
            entry.partials = row.begins, row.ends, *state
        return state


def _compile_input(slot: CompiledAggregation, schema: dict[str, DType]) -> Callable[[Row], Any]:
    """Compiles what ``take`` and ``to_input_values`` compute, for a single event."""
    spec, read_value = slot.spec, _compile_value(slot, schema)
    group = Col(spec.group) if isinstance(spec.group, str) else spec.group
    read_group = None if group is None else compile_row(group, schema)
    is_selected = None if spec.condition is None else compile_row(spec.condition, schema)
    no_value = None if spec.event_count is None else NULL_EVENT

    def read_input(event: Row) -> Any:
        try:
            if is_selected is not None and not is_selected(event, 0):
                return None
            if read_group is None:
                value = read_value(event)
                return no_value if value is None else value
            key = read_group(event, 0)
            return no_value if key is None else (key, read_value(event))
        except ValueStateError:
            return FAILED

    return read_input


def _compile_value(slot: CompiledAggregation, schema: dict[str, DType]) -> Callable[[Row], Any]:
    if slot.spec.of is None:
        return lambda event: 1
    if dtypes := field_dtypes(slot.dtype):
        readers = [compile_row(column, schema) for column in slot.spec.event_columns]
        return lambda event: pack_record([each(event, 0) for each in readers], dtypes)
    read, dtype = compile_row(slot.spec.of, schema), slot.dtype
    if slot.spec.against is not None:
        read_other, dtypes = compile_row(slot.spec.against, schema), input_dtypes(dtype)
        return lambda event: pack_pair(read(event, 0), read_other(event, 0), dtypes)
    if is_list(dtype):
        return lambda event: pack_lists(pa.array([read(event, 0)], to_arrow(dtype)))[0]
    if dtype == "float":
        return lambda event: None if (value := read(event, 0)) is None else value + 0.0
    return lambda event: read(event, 0)
