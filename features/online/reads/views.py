# compiled with mypyc
"""Computes feature values and states from an entity's cells at request time.

An entity's finished row is reused until an event leaves one of its windows, or expires.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import groupby
from typing import TYPE_CHECKING, Any, Final

from mypy_extensions import mypyc_attr

from tondo.features.algebra.cells import OpenCell
from tondo.features.algebra.finishing import WindowReader
from tondo.features.algebra.interface import ValueAndState
from tondo.features.algebra.layouts import algebra_for_layout, layout_of
from tondo.features.algebra.rows import (
    ALWAYS,
    VALUE_BYTES,
    FinishedRow,
    ValueWriter,
    hide_containers,
)
from tondo.features.algebra.storage import Slot, Storage
from tondo.features.language.derivation import feature_references, time_dependent_features
from tondo.features.language.expressions import Expr, Lit
from tondo.features.language.python_calls import python_calls
from tondo.features.online.reads.derived import (
    UNKNOWN_VALUE,
    DerivedEvaluator,
    Row,
    write_derived_values,
)
from tondo.features.online.reads.entries import CachedEntity, Coverage
from tondo.features.online.served import Position
from tondo.features.online.view_ids import view_id
from tondo.features.values.dtypes import is_list
from tondo.features.values.keys import KeyReader

if TYPE_CHECKING:
    from tondo.features.definitions.plan import ViewPlan
    from tondo.features.online.entity_cells import EntityCells
    from tondo.features.online.provenance import Head, Version
    from tondo.features.values.dtypes import DType

_PLACEHOLDER: Final = Lit(0, "int")
"""Stands in for a feature that ``with_request`` computes. No other feature may read it."""

# The memory of a cache entry's objects. Measuring each entry would be too slow.
_ENTRY_BYTES: Final = 450
_BLOB_BYTES: Final = 50
_ROW_BYTES: Final = 100
_PARTIAL_BYTES: Final = 450
_OBJECT_BYTES: Final = 100
_DECODED_FACTOR: Final = 8
"""The size of a cell with its decoded maps or events, relative to its encoded size."""


@mypyc_attr(allow_interpreted_subclasses=True)
class ViewReader:
    """Decodes cells and computes the feature values of one view in a plan.

    Attributes:
        names: The feature names, in value order.
        windows: How long before the query time each feature's most recent window starts, in µs.
        expressions: The expressions that a read evaluates, each with the types of its inputs.
    """

    def __init__(self, plan: ViewPlan) -> None:
        self._plan, self.includes_request = plan, False
        self.role: str = plan.role
        self.id: str = view_id(plan.view)
        self.key = KeyReader(plan.key_columns)
        self.slots = algebra_for_layout(plan.view, "").slots
        self._slots_by_layout = {"": self.slots, layout_of(plan.view): self.slots}
        self._windows: dict[Storage, list[WindowReader]] = {}
        wanted = [each.name for each in self.slots if each.name in plan.aggregations]
        stored = sorted([self.slots.stored(name) for name in wanted], key=_window_of)
        ordered = [self.slots[slot.index] for slot in stored]
        self._aggregations: list[str] = [each.name for each in ordered]
        self.windows = {each.name: each.spec.lookback for each in ordered if each.spec.lookback}
        # Decayed sums are finished without their decay, which depends on the query time.
        self._decays: dict[int, Callable[[Any, int], Any]] = {
            index: each.decay for index, each in enumerate(ordered) if each.decay
        }
        self._static_features: list[DerivedEvaluator] = []
        self._timed_features: list[DerivedEvaluator] = []
        self._function_indexes: list[int] = []
        self.expressions = [(expr, plan.schema) for _, expr in plan.derived]
        self.names = self._compile_derived_features(plan)
        self.unknown: list[ValueAndState] = [UNKNOWN_VALUE] * len(self.names)
        self.null: list[ValueAndState] = [(None, "absent")] * len(self.names)
        factors = [_size_factor(plan.dtypes[name]) for name in self.names]
        self._factor: int = max(factors, default=1)
        self._row_bytes = _ROW_BYTES + sum([VALUE_BYTES + _OBJECT_BYTES * (n > 1) for n in factors])
        self._last_read: tuple[Any, ...] = None, (), Coverage(self.slots)
        self._absent_row: FinishedRow | None = None

    def _compile_derived_features(self, plan: ViewPlan) -> list[str]:
        """Returns the names of all features."""
        timed_names = time_dependent_features(plan.derived, plan.aggregations)
        indexes = {name: index for index, name in enumerate(self._aggregations)}
        deferred_names = _deferred_features(plan)
        for is_timed in (False, True):
            features = self._timed_features if is_timed else self._static_features
            for name, expr in plan.derived:
                if (name in timed_names) == is_timed:
                    computed = _PLACEHOLDER if name in deferred_names else expr
                    features.append(DerivedEvaluator(computed, plan.schema, indexes))
                    if _calls_function(expr) and not is_timed:
                        self._function_indexes.append(len(indexes))
                    indexes[name] = len(indexes)
        for name, expr in plan.derived:
            if spans := [self.windows[r] for r in feature_references(expr) if r in self.windows]:
                self.windows[name] = min(spans)
        return list(indexes)

    def decode(self, result: EntityCells, now: int) -> CachedEntity:
        """Turns a store's result into a cache entry. Raises DamagedData."""
        version, positions, last_read = result.version, result.positions, self._last_read
        coverage: Coverage = last_read[2]
        is_same = positions is last_read[1] or positions == last_read[1]
        if version is not last_read[0] or not is_same:
            coverage = self._coverage(version, positions)
            self._last_read = version, positions, coverage  # at once, since threads share a reader
        tail: bytes | None = result.tail
        heads: tuple[bytes | None, ...] = result.heads
        blobs: tuple[bytes, ...] = () if tail is None else (tail,)
        for head in heads:
            if head is not None:
                blobs += (head,)
        size = _ENTRY_BYTES + (self._row_bytes if len(blobs) else 0)
        for blob in blobs:
            OpenCell(coverage.storage, blob)  # a cell with a damaged header must not be cached
            size += _BLOB_BYTES + len(blob) * self._factor
        return CachedEntity(blobs, coverage, now, result.origin, size)

    def _coverage(self, version: Version | None, heads: tuple[Head, ...]) -> Coverage:
        if version is None:
            return Coverage(self.slots)
        slots = self._slots_by_layout.get(version.layout)
        if slots is None:
            slots = algebra_for_layout(self._plan.view, version.layout).slots
            self._slots_by_layout[version.layout] = slots
        newest = max([h.newest for h in heads if h.newest is not None], default=-ALWAYS)
        through = max(min([h.through for h in heads], default=version.cut), version.cut)
        position = Position(version.number, version.cut, tuple([head.offset for head in heads]))
        return Coverage(slots, position, newest, max(newest, version.cut - 1), through)

    def values(
        self, entry: CachedEntity, query_time: int, decay_time: int | None = None
    ) -> list[ValueAndState]:
        """Returns the entity's values as of ``query_time`` (µs).

        Sums decay until ``decay_time``, if it is given. Raises DamagedData for corrupt cells.
        """
        return self.row(
            entry, query_time, query_time if decay_time is None else decay_time
        ).values()

    def row(self, entry: CachedEntity, query_time: int, decay_time: int) -> FinishedRow:
        """Returns the ``values`` in packed form."""
        row = entry.row
        if row is None or not row.begins <= query_time < row.ends:
            row = entry.row = self._finish(entry, query_time)
        if len(self._timed_features) == 0 and len(self._decays) == 0:
            return row
        out = ValueWriter()
        for index in range(len(row.data) // VALUE_BYTES):
            if index in self._decays:
                total, state = row.value(index)
                out.add(self._decays[index](total, decay_time), state)
            else:
                out.copy(row.data, index, row.objects)
        write_derived_values(out, self._timed_features, query_time)
        return out.row()

    def with_request(
        self, values: list[ValueAndState], entry: CachedEntity, row: Row, as_of: int, now: int
    ) -> list[ValueAndState]:
        """Adds a request at ``now`` to the values at ``as_of`` (µs), if ``includes_request``."""
        return values

    def may_count_twice(self, entry: CachedEntity, row: Row, now: int) -> bool:
        """Whether an included request cannot be told from one of the entity's stored events."""
        return False

    def certain_values(self, entry: CachedEntity, row: Row, now: int) -> list[ValueAndState] | None:
        """Returns the values with the request, or None if they may count it twice."""
        return self.values(entry, now)

    def _cache_partials(self, count: int) -> None:
        """Allows for ``count`` decoded partials, and the recent events, in each entry's size."""
        self._row_bytes += _PARTIAL_BYTES * (count + 1)
        self._factor = max(self._factor, _DECODED_FACTOR)

    def _finish(self, entry: CachedEntity, query_time: int) -> FinishedRow:
        """Computes the values that do not depend on the exact query time. Raises DamagedData."""
        if len(entry.blobs) == 0 and self._absent_row is not None:
            return self._absent_row
        cells, out = entry.cells(), ValueWriter()
        for window in self._window_readers(entry.coverage):
            window.read(cells, query_time, out)
        write_derived_values(out, self._static_features, query_time)
        for index in self._function_indexes:
            if out.value(index)[1] == "error":
                out.limit(ALWAYS, ALWAYS)  # the next call may succeed
        row = out.row()
        hide_containers(row)
        if len(cells) == 0 and row.begins < row.ends:
            self._absent_row = row
        return row

    def _window_readers(self, coverage: Coverage) -> list[WindowReader]:
        """Returns readers that give the values in this plan's order, whatever the stored one is."""
        readers = self._windows.get(coverage.storage)
        if readers is None:
            slots = [coverage.slots.stored(name) for name in self._aggregations]
            ttl = self._plan.view.ttl
            readers = [WindowReader(list(run), ttl) for _, run in groupby(slots, _window_of)]
            self._windows[coverage.storage] = readers
        return readers


def _window_of(slot: Slot) -> tuple[int, int, int]:
    """Slots with the same result are read together."""
    return slot.group.number, slot.lookback, slot.ending


def _calls_function(expr: Expr) -> bool:
    return next(python_calls(expr), None) is not None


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
        if _calls_function(expr) or not names.isdisjoint(feature_references(expr)):
            names.add(name)
    return names


def _size_factor(dtype: DType) -> int:
    """Returns the memory that one byte of a cell can take once such a feature is decoded."""
    if dtype in ("bool", "int", "float", "time"):
        return 1
    if dtype == "str":
        return 2
    return 4 if is_list(dtype) else _DECODED_FACTOR  # stored list items include their times
