"""Computes feature values and states from an entity's cells at request time.

An entity's finished row is reused until an event leaves one of its windows, or expires.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import chain
from typing import Any

from tondo.features.algebra.bytes import damaged_partial_error
from tondo.features.algebra.compiled import Slots
from tondo.features.algebra.finishing import (
    DECODE_ERRORS,
    EventWindowReader,
    FinishedRow,
    GroupReader,
    ShiftedWindowReader,
    ValueAndState,
)
from tondo.features.algebra.layouts import algebra_for_layout, layout_of
from tondo.features.algebra.state import NEVER
from tondo.features.algebra.values import Value, aggregate
from tondo.features.compiled import native
from tondo.features.definitions.plan import ViewPlan
from tondo.features.durations import FOREVER
from tondo.features.language.derivation import feature_references, time_dependent_features
from tondo.features.language.expressions import Expr, Lit
from tondo.features.language.python_calls import python_calls
from tondo.features.online.reads.cache import CachedEntity
from tondo.features.online.reads.derived import (
    UNKNOWN_VALUE,
    DerivedEvaluator,
    Row,
    append_derived_values,
    native_steps,
)
from tondo.features.online.served import NOWHERE, Position
from tondo.features.online.store import EntityCells, Head, Version
from tondo.features.online.view_ids import view_id
from tondo.features.values.dtypes import DType, is_list
from tondo.features.values.keys import key_reader

Freshness = tuple[Slots, Position, int, int, int]
"""The fields of ``CachedEntity`` that follow from a version and the positions of its heads."""
ABSENT_VALUE = Value(None, "absent")
_EMPTY_ROW: Row = {}
_PLACEHOLDER = Lit(0, "int")
"""Stands in for a feature that ``with_request`` computes. No other feature may read it."""

# The memory of a cache entry's Python objects. Measuring each entry would be too slow.
_ENTRY_BYTES, _BLOB_BYTES, _OPEN_CELL_BYTES, _ROW_BYTES, _PARTIAL_BYTES = 500, 50, 400, 50, 450
_VALUE_BYTES, _OBJECT_BYTES = 110 if native is None else 16, 100
_DECODED_FACTOR = 8
"""The size of a cell with its decoded maps or events, relative to its encoded size."""


class ViewReader:
    """Decodes cells and computes the feature values of one view in a plan.

    Attributes:
        names: The feature names, in value order.
        key: Returns a row's encoded entity key, or None if any key column is null.
        windows: How long before the query time each feature's most recent window starts, in µs.
        expressions: The expressions that a read evaluates, each with the types of its inputs.
    """

    includes_request = False

    def __init__(self, plan: ViewPlan, layout: str = "") -> None:
        algebra = algebra_for_layout(plan.view, layout)
        self._plan, self._own_layouts = plan, ("", layout or layout_of(plan.view))
        self._other_readers: dict[str, ViewReader] = {}
        self.role = plan.role
        self.id = view_id(plan.view)
        self.keys = plan.key_columns
        self.key = key_reader(plan.key_columns)
        self.slots = algebra.slots
        self._ttl = plan.view.ttl
        indexes = [i for i, slot in enumerate(self.slots) if slot.name in plan.aggregations]
        self._groups = _group_readers(self.slots, indexes)
        members = chain.from_iterable(group.members for group in self._groups)
        self._ordered_slots = [(index, self.slots[index]) for index in members]
        self.windows = {
            slot.name: slot.spec.lookback for _, slot in self._ordered_slots if slot.spec.lookback
        }
        self._compile_derived_features([slot.name for _, slot in self._ordered_slots], plan)
        self.unknown: list[ValueAndState] = [UNKNOWN_VALUE] * len(self.names)
        self.null: list[ValueAndState] = [ABSENT_VALUE] * len(self.names)
        factors = [_size_factor(plan.dtypes[name]) for name in self.names]
        self._factor = max(factors, default=1)
        self._row_bytes = _ROW_BYTES + sum(_VALUE_BYTES + _OBJECT_BYTES * (n > 1) for n in factors)
        self._last_freshness: tuple[Version | None, tuple[Head, ...], Freshness]
        self._last_freshness = None, (), (self.slots, NOWHERE, NEVER, NEVER, NEVER)
        self._absent_row: FinishedRow | None = None
        self._finish_program = (
            self.slots,
            len(self.names) - len(self._time_dependent_features),
            len(self.slots.groups),
            self._ttl,
            tuple(group.program(self.slots) for group in self._groups),
            native_steps(self._time_independent_features),
        )

    def _compile_derived_features(self, names: list[str], plan: ViewPlan) -> None:
        time_dependent_names = time_dependent_features(plan.derived, plan.aggregations)
        # Decayed sums are finished without their decay, which depends on the query time.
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

    def program(self, max_age: int) -> tuple[object, ...]:
        """Describes the view to csrc/gathering.h, which leaves older (µs) entries to Python."""
        return (
            self._finish_program,
            self._finish,
            len(self.names),
            tuple(self._decays),
            native_steps(self._time_dependent_features),
            self._values_with_request if self.includes_request else None,
            max_age,
        )

    def decode(self, result: EntityCells, now: int) -> CachedEntity:
        """Turns a store's result into a cache entry. Raises DamagedData."""
        version, heads, freshness = self._last_freshness
        if result.version is not version or result.positions != heads:
            freshness = self._compute_freshness(result.version, result.positions)
        slots, position, newest, floor, through = freshness
        blobs: tuple[bytes, ...] = () if result.tail is None else (result.tail,)
        for head in result.heads:
            if head is not None:
                blobs += (head,)
        entry = CachedEntity(
            blobs, slots, position, newest, floor, through, now, result.origin, _ENTRY_BYTES
        )
        if blobs:
            size = -1 if native is None else native.plain_size(blobs, len(slots.groups))
            if size < 0 or self.includes_request:
                entry.opened = cells = entry.cells
                size = sum(map(len, blobs))
                has_future = any(cell.waiting for cell in cells)
                entry.size += _OPEN_CELL_BYTES * len(cells) + has_future * size * _DECODED_FACTOR
            entry.size += self._row_bytes + _BLOB_BYTES * len(blobs) + size * self._factor
        return entry

    def _compute_freshness(self, version: Version | None, heads: tuple[Head, ...]) -> Freshness:
        if version is None:
            return self.slots, NOWHERE, NEVER, NEVER, NEVER
        slots, others = self.slots, self._other_readers
        if (layout := version.layout) not in self._own_layouts:
            slots = (
                others.get(layout) or others.setdefault(layout, ViewReader(self._plan, layout))
            ).slots
        newest = max([h.newest for h in heads if h.newest is not None], default=NEVER)
        through = min([h.through for h in heads], default=version.cut)
        position = Position(version.number, version.cut, tuple([head.offset for head in heads]))
        freshness = slots, position, newest, max(newest, version.cut - 1), max(through, version.cut)
        # One assignment, because threads share a reader.
        self._last_freshness = version, heads, freshness
        return freshness

    def values(
        self, entry: CachedEntity, query_time: int, decay_time: int | None = None
    ) -> list[ValueAndState]:
        """Returns the entity's values as of ``query_time`` (µs).

        Sums decay until ``decay_time``, if it is given. Raises DamagedData for corrupt cells.
        """
        row = entry.row
        if row is None or not row.begins <= query_time < row.ends:
            row = entry.row = self._finish(entry, query_time)
        if not (self._time_dependent_features or self._decays):
            return row.values
        values = list(row.values)
        for index, decay in self._decays:
            total, state = values[index]
            values[index] = decay(total, query_time if decay_time is None else decay_time), state
        append_derived_values(values, self._time_dependent_features, _EMPTY_ROW, query_time)
        return values

    def with_request(
        self, values: list[ValueAndState], entry: CachedEntity, row: Row, as_of: int, now: int
    ) -> list[ValueAndState]:
        """Adds a request at ``now`` to the values at ``as_of`` (µs), if ``includes_request``."""
        return values

    def may_count_twice(self, entry: CachedEntity, row: Row, now: int) -> bool:
        """Whether an included request cannot be told from one of the entity's stored events."""
        return False

    def _cache_partials(self, count: int) -> None:
        """Allows for ``count`` decoded partials in the size of each cache entry."""
        self._row_bytes += _PARTIAL_BYTES * count
        self._factor = max(self._factor, _DECODED_FACTOR)

    def _values_with_request(self, entry: CachedEntity, row: Row, now: int) -> list[ValueAndState]:
        return self.with_request(self.values(entry, now), entry, row, now, now)

    def _finish(self, entry: CachedEntity, query_time: int) -> FinishedRow:
        """Computes the values that do not depend on the exact query time. Raises DamagedData."""
        if not entry.blobs and self._absent_row is not None:
            return self._absent_row
        row: FinishedRow | None = native and native.finish(self._finish_program, entry, query_time)
        if row is None:
            row = self._finish_in_python(entry, query_time)
        if any(row.values[index][1] == "error" for index in self._function_indexes):
            return FinishedRow(row.values, NEVER, NEVER)  # the next call may succeed
        if not entry.blobs:
            self._absent_row = row
        return row

    def _finish_in_python(self, entry: CachedEntity, query_time: int) -> FinishedRow:
        for reader in [*self._other_readers.values()]:
            if reader.slots is entry.slots is not self.slots:
                row = reader._finish(entry, query_time)
                stored = dict(zip(reader.names, row.values, strict=False))
                return FinishedRow(
                    [stored[n] for n in self.names[: len(stored)]], row.begins, row.ends
                )
        cells, begins, ends = entry.cells, NEVER, FOREVER
        values: list[ValueAndState] = []
        if not cells or any(cell.waiting for cell in cells):
            try:
                values += aggregate(self._ordered_slots, cells, query_time, self._ttl)
            except DECODE_ERRORS:
                raise damaged_partial_error() from None
            if cells:
                begins, ends = query_time, query_time + 1
        else:
            for part in (group.read(cells, query_time, self._ttl) for group in self._groups):
                values += part.values
                begins, ends = max(begins, part.begins), min(ends, part.ends)
        append_derived_values(values, self._time_independent_features, _EMPTY_ROW, 0)
        return FinishedRow(values, begins, ends)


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
    return GroupReader(slots, members)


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
