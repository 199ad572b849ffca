"""Computes feature values and states from an entity's cells at request time.

Results are memoized until a window advances by a hop.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from operator import itemgetter
from typing import Any

from tondo.features.algebra.compiled import Slots
from tondo.features.algebra.finishing import (
    EventWindowReader,
    GroupReader,
    ShiftedWindowReader,
    ValueAndState,
)
from tondo.features.algebra.layouts import algebra_for_layout, layout_of
from tondo.features.algebra.state import NEVER, OpenCell
from tondo.features.algebra.values import Value, aggregate
from tondo.features.compiled import native
from tondo.features.definitions.plan import RequestPlan, ViewPlan
from tondo.features.durations import FOREVER
from tondo.features.errors import ValueStateError
from tondo.features.language.compile_row import compile_row
from tondo.features.language.derivation import feature_references, time_dependent_features
from tondo.features.language.expressions import Col, Expr, Lit
from tondo.features.language.python_calls import python_calls
from tondo.features.online.reads.cache import CachedEntity, MemoizedValues, hide_from_collector
from tondo.features.online.served import NOWHERE, Position
from tondo.features.online.store import EntityCells, Head, Version
from tondo.features.online.view_ids import view_id
from tondo.features.values.dtypes import DType, is_list
from tondo.features.values.keys import key_reader

Row = Mapping[str, Any]
Freshness = tuple[Position, int, int]
"""A (position, newest available_at, watermark) tuple, with timestamps in µs."""
UNKNOWN_VALUE = Value(None, "error")
ABSENT_VALUE = Value(None, "absent")
EMPTY_VALUE = Value(None, "empty")
_EMPTY_ROW: Row = {}
_PLACEHOLDER = Lit(0, "int")
"""Stands in for a feature that ``with_request`` computes. No other feature may read it."""

# The memory of a cache entry's Python objects. Measuring each entry would be too slow.
_ENTRY_BYTES, _CELL_BYTES, _MEMO_BYTES, _GROUP_BYTES, _VALUE_BYTES = 600, 400, 450, 170, 110
_DECODED_FACTOR = 8
"""The size of a cell with its decoded maps or events, relative to its encoded size."""


class ViewReader:
    """Decodes cells and computes the feature values of one view in a plan.

    Attributes:
        names: The feature names, in value order.
        key: Returns a row's encoded entity key, or None if any key column is null.
        entity: A faster alternative to ``key``, only for grouping rows within a request.
        windows: How long before the query time each feature's most recent window starts, in µs.
        expressions: The expressions that a read evaluates, each with the types of its inputs.
    """

    includes_request = False
    entity: Callable[[Row], object]

    def __init__(self, plan: ViewPlan, layout: str = "") -> None:
        algebra = algebra_for_layout(plan.view, layout)
        self._plan, self._own_layouts = plan, ("", layout or layout_of(plan.view))
        self._other_readers: dict[str, tuple[ViewReader, list[int]]] = {}
        self.role = plan.role
        self.id = view_id(plan.view)
        self.keys = plan.key_columns
        self.key = key_reader(plan.key_columns)
        self.entity = itemgetter(*plan.key_columns) if plan.key_columns else self.key
        self._slots = algebra.slots
        self._ttl = plan.view.ttl
        indexes = [i for i, slot in enumerate(self._slots) if slot.name in plan.aggregations]
        groups = _group_readers(self._slots, indexes)
        self._shifted_groups = [g for g in groups if isinstance(g, ShiftedWindowReader)]
        windowed_groups = [g for g in groups if g.window and g not in self._shifted_groups]
        self._windowed_groups = [(group.window, group.hop, group) for group in windowed_groups]
        self._unwindowed_groups = [group for group in groups if not group.window]
        members = chain.from_iterable(
            group.members
            for group in (*windowed_groups, *self._shifted_groups, *self._unwindowed_groups)
        )
        self._ordered_slots = [(index, self._slots[index]) for index in members]
        self.windows = {
            slot.name: slot.spec.lookback for _, slot in self._ordered_slots if slot.spec.lookback
        }
        self._compile_derived_features([slot.name for _, slot in self._ordered_slots], plan)
        self.unknown: list[ValueAndState] = [UNKNOWN_VALUE] * len(self.names)
        self.null: list[ValueAndState] = [ABSENT_VALUE] * len(self.names)
        self._memo_bytes = _MEMO_BYTES + _GROUP_BYTES * len(groups) + _VALUE_BYTES * len(self.names)
        self._factor = max([_size_factor(plan.dtypes[name]) for name in self.names], default=1)
        self._last_freshness: tuple[Version | None, tuple[Head, ...], Freshness]
        self._last_freshness = None, (), (NOWHERE, NEVER, NEVER)
        self._absent_values: list[ValueAndState] = []

    def _compile_derived_features(self, names: list[str], plan: ViewPlan) -> None:
        time_dependent_names = time_dependent_features(plan.derived, plan.aggregations)
        # Decayed sums are memoized without their decay, which depends on the query time.
        self._decays = [
            (names.index(slot.name), slot.decay) for _, slot in self._ordered_slots if slot.decay
        ]
        indexes = {name: index for index, name in enumerate(names)}
        self._time_independent_features: list[DerivedEvaluator] = []
        self._time_dependent_features: list[DerivedEvaluator] = []
        self._function_indexes: list[int] = []
        schema, deferred_names = plan.schema, _deferred_features(plan)
        self.expressions = [(expr, schema) for _, expr in plan.derived]
        for is_time_dependent, features in (
            (False, self._time_independent_features),
            (True, self._time_dependent_features),
        ):
            for name, expr in plan.derived:
                if (name in time_dependent_names) == is_time_dependent:
                    has_function = next(python_calls(expr), None) is not None
                    is_deferred = name in deferred_names
                    features.append(
                        DerivedEvaluator(_PLACEHOLDER if is_deferred else expr, schema, indexes)
                    )
                    if has_function and not is_time_dependent:
                        self._function_indexes.append(len(indexes))
                    indexes[name] = len(indexes)
        self.names = list(indexes)
        for name, expr in plan.derived:
            if spans := [self.windows[r] for r in feature_references(expr) if r in self.windows]:
                self.windows[name] = min(spans)

    def decode(self, result: EntityCells, now: int) -> CachedEntity:
        """Decodes a store result into a cache entry. Raises DamagedData."""
        version = result.version
        if version is None:
            return CachedEntity((), NOWHERE, NEVER, NEVER, now, result.origin)
        if (layout := version.layout) not in self._own_layouts:
            return self._reader_for(layout)[0].decode(result, now)
        cells, size = [], _ENTRY_BYTES
        for blob in (result.tail, *result.heads):
            if blob is not None:
                cell = OpenCell(self._slots, blob)
                cells.append(cell)
                size += _CELL_BYTES + len(blob) * (
                    _DECODED_FACTOR if cell.waiting else self._factor
                )
        if cells:
            size += self._memo_bytes
        position, newest_time, watermark = self._compute_freshness(version, result.positions)
        entry = CachedEntity(
            tuple(cells), position, newest_time, watermark, now, result.origin, None, size
        )
        entry.layout = layout
        return entry

    def _reader_for(self, layout: str) -> tuple[ViewReader, list[int]]:
        """Returns a reader for another layout, and the index of each of ``names`` in its values."""
        if layout not in self._other_readers:
            reader = ViewReader(self._plan, layout)
            self._other_readers[layout] = reader, [*map(reader.names.index, self.names)]
        return self._other_readers[layout]

    def _reordered_values(
        self, entry: CachedEntity, old_memo: MemoizedValues | None, query_time: int
    ) -> list[ValueAndState]:
        """Computes time-independent values from cells in another layout, and memoizes them."""
        reader, indexes = self._reader_for(entry.layout)
        copy = replace(entry, memo=old_memo)  # other threads must not see the other order
        stored_values = reader._time_independent_values(copy, query_time)
        values = [stored_values[index] for index in indexes[: len(stored_values)]]
        if copy.memo is not None and copy.memo is not old_memo:
            entry.memo = memo = replace(copy.memo, values=values)
            hide_from_collector(memo)
        return values

    def _compute_freshness(self, version: Version, heads: tuple[Head, ...]) -> Freshness:
        """Computes a version's position and freshness, memoizing the last result."""
        last_version, last_heads, freshness = self._last_freshness
        if last_version is version and last_heads is heads:
            return freshness
        newest_time = max([h.newest for h in heads if h.newest is not None], default=NEVER)
        watermark = min([h.through for h in heads], default=version.cut)
        position = Position(version.number, version.cut, tuple([head.offset for head in heads]))
        freshness = position, newest_time, max(watermark, version.cut)
        self._last_freshness = (
            version,
            heads,
            freshness,
        )  # one assignment, because threads share a reader
        return freshness

    def values(
        self, entry: CachedEntity, query_time: int, decay_time: int | None = None
    ) -> list[ValueAndState]:
        """Returns the entity's values as of ``query_time`` (µs).

        Sums decay until ``decay_time``, if it is given. Raises DamagedData for corrupt cells.
        """
        return self.with_time_dependent(
            self._time_independent_values(entry, query_time)
            if entry.cells
            else self._absent_values or self._compute_absent_values(),
            query_time,
            decay_time,
        )

    def _compute_absent_values(self) -> list[ValueAndState]:
        values = self._add_time_independent([*aggregate(self._ordered_slots, (), 0, None)])
        if not self._has_failed_function(values):
            self._absent_values = values
        return values

    def _has_failed_function(self, values: Sequence[ValueAndState]) -> bool:
        """Whether the values must not be reused, because the next call may succeed."""
        return any(values[index][1] == "error" for index in self._function_indexes)

    def with_request(
        self, values: list[ValueAndState], entry: CachedEntity, row: Row, as_of: int, now: int
    ) -> list[ValueAndState]:
        """Adds a request at ``now`` to the values at ``as_of`` (µs), if ``includes_request``."""
        return values

    def _cache_partials(self, count: int) -> None:
        """Allows for ``count`` decoded partials in the size of each cache entry."""
        self._memo_bytes += _MEMO_BYTES * count
        self._factor = max(self._factor, _DECODED_FACTOR)

    def with_time_dependent(
        self, base_values: list[ValueAndState], query_time: int, decay_time: int | None = None
    ) -> list[ValueAndState]:
        """Returns the time-independent values followed by the values derived at ``query_time``."""
        if not (self._time_dependent_features or self._decays):
            return base_values
        values = list(base_values)
        for index, decay in self._decays:
            total, state = values[index]
            values[index] = decay(total, query_time if decay_time is None else decay_time), state
        append_derived_values(values, self._time_dependent_features, _EMPTY_ROW, query_time)
        return values

    def _time_independent_values(self, entry: CachedEntity, query_time: int) -> list[ValueAndState]:
        memo = entry.memo
        if memo is not None and memo.begins <= query_time < memo.ends:
            return memo.values
        if entry.layout not in self._own_layouts:
            return self._reordered_values(entry, memo, query_time)
        if memo is None and any(cell.waiting for cell in entry.cells):
            return self._add_time_independent(
                [*aggregate(self._ordered_slots, entry.cells, query_time, self._ttl)]
            )
        # Replaced, never modified: several threads may read the same entry.
        entry.memo = memo = self._compute_memo(memo, entry.cells, query_time)
        hide_from_collector(memo)
        return memo.values

    def _compute_memo(
        self, old_memo: MemoizedValues | None, cells: tuple[OpenCell, ...], query_time: int
    ) -> MemoizedValues:
        """Computes the values as of ``query_time``, reusing those still valid in ``old_memo``."""
        start_hops = [(query_time - window) // hop for window, hop, _ in self._windowed_groups]
        group_values = [
            group.read_window(cells, start_hops[i] * hop)
            if old_memo is None or old_memo.starts[i] != start_hops[i]
            else old_memo.parts[i]
            for i, (_, hop, group) in enumerate(self._windowed_groups)
        ]
        valid_from, valid_until = NEVER, FOREVER
        for start, (window, hop, _) in zip(start_hops, self._windowed_groups, strict=True):
            valid_from = max(valid_from, start * hop + window)
            valid_until = min(valid_until, (start + 1) * hop + window)
        for shifted in self._shifted_groups:
            i, hop = len(start_hops), shifted.hop
            # The two edges move at different times, unless the length is a multiple of the hop.
            start, start_age = divmod(query_time - shifted.window, hop)
            end, end_age = divmod(query_time - shifted.ending, hop)
            valid_from = max(valid_from, query_time - start_age, query_time - end_age)
            valid_until = min(valid_until, query_time + hop - max(start_age, end_age))
            start_hops.append(start + end)  # changes whenever either does
            group_values.append(
                shifted.read_between(cells, start * hop, end * hop)
                if old_memo is None or old_memo.starts[i] != start_hops[i]
                else old_memo.parts[i]
            )
        if old_memo is not None and old_memo.since <= query_time < old_memo.until:
            unwindowed_from, unwindowed_until = old_memo.since, old_memo.until
            group_values.append(old_memo.parts[-1])
        else:
            unwindowed_from, unwindowed_until = query_time, FOREVER
            unwindowed_values: list[ValueAndState] = []
            for group in self._unwindowed_groups:
                values, end = group.read_unwindowed(cells, query_time, self._ttl)
                unwindowed_values += values
                unwindowed_until = min(unwindowed_until, end)
            group_values.append(unwindowed_values)
        values = self._add_time_independent([*chain(*group_values)])
        if self._function_indexes and self._has_failed_function(values):
            valid_until = NEVER  # only the aggregates are reused
        return MemoizedValues(
            start_hops,
            group_values,
            unwindowed_from,
            unwindowed_until,
            max(valid_from, unwindowed_from),
            min(valid_until, unwindowed_until),
            values,
        )

    def _add_time_independent(self, values: list[ValueAndState]) -> list[ValueAndState]:
        append_derived_values(values, self._time_independent_features, _EMPTY_ROW, 0)
        return values


class DerivedEvaluator:
    """Computes a derived feature from request fields and other features' values."""

    __slots__ = ("_compute", "_inputs", "_passthrough_column")

    def __init__(self, expr: Expr, schema: Mapping[str, DType], indexes: Mapping[str, int]) -> None:
        self._compute = compile_row(expr, schema)
        self._passthrough_column = expr.name if isinstance(expr, Col) else None
        self._inputs = [(f"@{feature}", indexes[feature]) for feature in feature_references(expr)]

    def value(self, values: Sequence[ValueAndState], row: Row, q: int) -> ValueAndState:
        """Computes the feature for a request row at ``q``. An error in any input propagates."""
        if self._passthrough_column is not None:
            value = row[self._passthrough_column]
            return EMPTY_VALUE if value is None else (value, "value")
        if self._inputs:
            row = dict(row)
            for name, index in self._inputs:
                row[name], state = values[index]
                if state == "error":
                    return UNKNOWN_VALUE
        try:
            value = self._compute(row, q)
        except ValueStateError:
            return UNKNOWN_VALUE
        return (value, "value") if value is not None else self._null_value(values)

    def _null_value(self, values: Sequence[ValueAndState]) -> ValueAndState:
        states = {values[index][1] for _, index in self._inputs}
        return Value(
            None, next((s for s in ("expired", "empty", "absent") if s in states), "empty")
        )


def request_dependents(plan: ViewPlan) -> dict[str, Expr]:
    """Returns the derived features that depend on ``including_request()``, in dependency order."""
    changed = {*plan.request_aggregations}
    for name, expr in plan.derived:
        if not changed.isdisjoint(feature_references(expr)):
            changed.add(name)
    return {name: expr for name, expr in plan.derived if name in changed}


def _deferred_features(plan: ViewPlan) -> set[str]:
    """Returns the features whose functions must wait for the request, and those that read them."""
    names: set[str] = set()
    for name, expr in request_dependents(plan).items():
        has_function = next(python_calls(expr), None) is not None
        if has_function or not names.isdisjoint(feature_references(expr)):
            names.add(name)
    return names


def compile_request_features(
    plans: Iterable[RequestPlan], indexes: dict[str, int]
) -> list[DerivedEvaluator]:
    """Compiles the request views' features, and adds each ``role:feature`` to ``indexes``."""
    features = []
    for plan in plans:
        local_indexes = dict(indexes)
        for name, expr in plan.derived:
            features.append(DerivedEvaluator(expr, plan.schema, local_indexes))
            local_indexes[name] = indexes[f"{plan.view.name}:{name}"] = len(indexes)
    return features


def append_derived_values(
    values: list[ValueAndState], features: Iterable[DerivedEvaluator], row: Row, query_time: int
) -> None:
    """Computes derived features in order and appends them to ``values``."""
    for feature in features:
        values.append(feature.value(values, row, query_time))


def _size_factor(dtype: DType) -> int:
    """Returns the memory that one byte of a cell can take once such a feature is decoded."""
    if dtype in ("bool", "int", "float", "time"):
        return 1
    if dtype == "str":
        return 2
    return 4 if is_list(dtype) else _DECODED_FACTOR  # stored list items include their times


def _group_readers(slots: Slots, indexes: Sequence[int]) -> list[GroupReader]:
    """Creates a reader for each group and window among the given slots."""
    groups: dict[object, list[int]] = {}
    for index in indexes:
        spec = slots[index].spec
        groups.setdefault((slots.places[index][0], spec.window, spec.ending), []).append(index)
    return [_group_reader(slots, members) for members in groups.values()]


def _group_reader(slots: Slots, members: Sequence[int]) -> GroupReader:
    spec = slots[members[0]].spec
    if spec.ending is not None:
        return ShiftedWindowReader(slots, members)
    if spec.event_count is not None:
        return EventWindowReader(slots, members)
    return GroupReader(slots, slots.places[members[0]][0], [slots.places[i][1] for i in members])


def build_splitter(
    indexes: Sequence[int],
) -> Callable[[list[ValueAndState]], tuple[list[Any], list[str]]]:
    """Returns a function that splits the results at the given indexes into values and states."""
    if native is not None:
        selection = tuple(indexes)
        return lambda results: native.split(results, selection)

    def split(results: list[ValueAndState]) -> tuple[list[Any], list[str]]:
        selection = [results[index] for index in indexes]
        return [value for value, _ in selection], [state for _, state in selection]

    return split
