"""A view's compiled aggregations: their inputs, algebras and storage groups."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.algebra.collections import Grouped
from tondo.features.algebra.decay import Decayed
from tondo.features.algebra.interface import FAILED, Algebra
from tondo.features.algebra.lists import pack_lists, to_sortable_array
from tondo.features.algebra.newest_events import NULL_EVENT, NewestEvents
from tondo.features.algebra.pairs import pack_columns
from tondo.features.algebra.storage import Group, Slot, Storage
from tondo.features.algebra.wrappers import Fallible, Reversible
from tondo.features.language.aggregation_kinds import KINDS
from tondo.features.language.aggregation_types import value_dtype
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.compile_columns import Column, ColumnFunction, compile_columns
from tondo.features.language.equivalence import computation_key
from tondo.features.language.expressions import Expr
from tondo.features.language.python_calls import calls_python
from tondo.features.language.types import annotate_types, can_fail
from tondo.features.values.dtypes import DType, as_list, is_list
from tondo.features.values.windows import resolve_hop

_MAX_SMALL_K = 8


@dataclass(frozen=True, slots=True)
class AggregationInput:
    """An aggregation's input for a block of events, as arrays with one element per event.

    Attributes:
        chosen: Whether the event is included. Events with a null group are excluded.
        values: The values to aggregate, which may be null.
        failed: A mask of the events whose value could not be computed, or None.
        groups: The group-by column, or None.
        signs: 1 for a regular event and −1 for a retraction. None if the source has no retractions.
        placed: For a window of events, whether the event takes a place, even without a group.
    """

    chosen: np.ndarray[Any, np.dtype[np.bool_]]
    values: pa.Array | None
    failed: np.ndarray[Any, np.dtype[np.bool_]] | None
    groups: pa.Array | None
    signs: np.ndarray[Any, np.dtype[np.int64]] | None = None
    placed: np.ndarray[Any, np.dtype[np.bool_]] | None = None


@dataclass(frozen=True, slots=True)
class CompiledAggregation:
    """An aggregation bound to its algebra and compiled expressions.

    ``window`` and ``hop`` are in µs, or None if the aggregation is unwindowed. ``inner`` is the
    base algebra, without the wrappers for grouping, failures and retractions.
    """

    name: str
    spec: Aggregation
    dtype: DType
    algebra: Algebra
    inner: Algebra
    window: int | None
    hop: int | None
    is_count: bool
    can_fail: bool
    _value: ColumnFunction | None
    _group: ColumnFunction | None
    _condition: ColumnFunction | None
    _before_image: str | None = None
    _calls_function: bool = False

    @property
    def segment(self) -> int:
        """The length (µs) of a shifted window's segments (see ``cells``), otherwise 0."""
        if self.spec.ending is None or self.window is None or self.hop is None:
            return 0
        return self.window // self.hop * self.hop

    def take(self, columns: Mapping[str, pa.Array], size: int) -> AggregationInput:
        """Computes the aggregation's input from the columns of ``size`` events."""
        query_times = pa.nulls(
            size
        )  # aggregations cannot read q, and an array of nulls takes no memory
        is_selected, error_mask = np.ones(size, dtype=bool), None
        if self._condition is not None:
            condition = self._condition(columns, query_times)
            error_mask = condition.errors
            is_selected = condition.values.fill_null(False).to_numpy(zero_copy_only=False)
        placed = None
        if self.spec.event_count is not None:
            placed = is_selected if error_mask is None else is_selected | error_mask
        if isinstance(self.spec.group, str):
            groups = columns[self.spec.group]
        else:
            groups, error_mask = self._compute(
                self._group, columns, query_times, is_selected, error_mask
            )
        if groups is not None:
            is_selected = is_selected & groups.is_valid().to_numpy(zero_copy_only=False)
        values, error_mask = self._compute(
            self._value, columns, query_times, is_selected, error_mask
        )
        if error_mask is not None:
            is_selected = is_selected | error_mask
        return AggregationInput(
            is_selected, values, error_mask, groups, self._retraction_signs(columns), placed
        )

    @property
    def decay(self) -> Callable[[Any, int], Any] | None:
        """For a decayed sum, converts the algebra's result to the value at a query time (µs)."""
        inner = self.inner
        return inner.decay if type(inner) is Decayed and not inner.is_mean else None

    def _retraction_signs(self, columns: Mapping[str, pa.Array]) -> Any:
        if self._before_image is None:
            return None
        is_retraction = columns[self._before_image].fill_null(False).to_numpy(zero_copy_only=False)
        return np.where(is_retraction, -1, 1)

    def _compute(
        self,
        function: ColumnFunction | None,
        columns: Mapping[str, pa.Array],
        query_times: pa.Array,
        is_selected: Any,
        error_mask: Any,
    ) -> tuple[pa.Array | None, Any]:
        if function is None:
            return None, error_mask
        if self._calls_function and not is_selected.all():
            inputs = {name: columns[name] for name in self.spec.columns()}
            column = _compute_selected(function, inputs, is_selected)
        else:
            column = function(columns, query_times)
        if column.errors is not None:
            errors = column.errors & is_selected
            error_mask = errors if error_mask is None else error_mask | errors
        if error_mask is not None and not error_mask.any():
            error_mask = None
        return column.values, error_mask


def _compute_selected(
    function: ColumnFunction, columns: Mapping[str, pa.Array], is_selected: Any
) -> Column:
    """Computes only the selected rows, as a Python function may be slow or hang on others."""
    rows = np.flatnonzero(is_selected)
    column = function(
        {name: array.take(rows) for name, array in columns.items()}, pa.nulls(len(rows))
    )
    values = column.values.take(pa.array(np.cumsum(is_selected) - 1, mask=~is_selected))
    if column.errors is None:
        return Column(values, None)
    errors = np.zeros(len(is_selected), dtype=bool)
    errors[rows] = column.errors
    return Column(values, errors)


def compile_aggregation(
    name: str,
    spec: Aggregation,
    schema: Mapping[str, DType],
    view_hop: int | None,
    before_image: str | None = None,
) -> CompiledAggregation:
    """Compiles an aggregation over a source's columns.

    Raises DefinitionError if it does not match the schema. The compiled aggregation never raises.
    """
    dtype = value_dtype(spec, schema)
    is_fallible = any(can_fail(annotate_types(e, schema)) for e in spec.expressions())
    kind = KINDS[spec.kind]
    base_algebra: Algebra = kind.algebra(spec, dtype)
    algebra: Algebra = base_algebra if spec.group is None else Grouped(base_algebra, kind.is_count)
    algebra = algebra if before_image is None else Reversible(algebra)
    if spec.event_count is not None:
        algebra = NewestEvents(algebra, spec.event_count)
    elif is_fallible:
        algebra = Fallible(algebra)
    return CompiledAggregation(
        name=name,
        spec=spec,
        dtype=dtype,
        algebra=algebra,
        inner=base_algebra,
        window=spec.window,
        hop=None if spec.window is None else resolve_hop(spec.window, view_hop),
        is_count=kind.is_count,
        can_fail=is_fallible,
        _value=_compile_value(spec, schema),
        _group=compile_columns(spec.group, schema) if isinstance(spec.group, Expr) else None,
        _condition=None if spec.condition is None else compile_columns(spec.condition, schema),
        _before_image=before_image,
        _calls_function=calls_python(*spec.expressions()),
    )


def to_input_values(inputs: AggregationInput, dtype: DType) -> list[Any]:
    """Returns the value to add for each event: None to skip it, FAILED for an error.

    Values are (group, value) if grouped, and (value, sign) if events can be canceled.
    """
    size = len(inputs.chosen)
    values = [1] * size if inputs.values is None else to_plain_list(inputs.values, dtype)
    if inputs.groups is not None:
        groups = to_plain_list(inputs.groups, "")
        values = list(zip(groups, values, strict=True))
    if inputs.signs is not None:
        signed_values = zip(values, inputs.signs.tolist(), strict=True)
        values = [None if value is None else (value, sign) for value, sign in signed_values]
    is_selected = inputs.chosen.tolist()
    values = [
        value if include else None for value, include in zip(values, is_selected, strict=True)
    ]
    if inputs.placed is not None:
        placed_values = zip(values, inputs.placed.tolist(), strict=True)
        values = [NULL_EVENT if v is None and is_placed else v for v, is_placed in placed_values]
    if inputs.failed is not None:
        for i in np.flatnonzero(inputs.failed):
            values[i] = FAILED
    return values


def to_plain_list(array: pa.Array, dtype: DType) -> list[Any]:
    """Converts an array to Python values: times to µs, −0.0 to 0.0, lists and records to bytes."""
    if is_list(dtype):
        return pack_lists(array)
    if pa.types.is_struct(array.type):
        array = to_sortable_array(array)
    if pa.types.is_timestamp(array.type):
        array = array.cast(pa.int64())
    values = as_list(array)
    if dtype == "float":
        return [None if value is None else value + 0.0 for value in values]
    return values


def _compile_value(spec: Aggregation, schema: Mapping[str, DType]) -> ColumnFunction | None:
    """Compiles an aggregation's input. Several become one column, of records or packed pairs."""
    if spec.of is None:
        return None
    if spec.event_columns:
        return _compile_combined(spec.event_columns, schema, _to_records)
    if spec.against is not None:
        return _compile_combined((spec.of, spec.against), schema, pack_columns)
    return compile_columns(spec.of, schema)


def _compile_combined(
    exprs: Iterable[Expr], schema: Mapping[str, DType], combine: Callable[..., pa.Array]
) -> ColumnFunction:
    functions = [compile_columns(expr, schema) for expr in exprs]

    def compute(columns: Mapping[str, pa.Array], query_times: pa.Array) -> Column:
        parts = [function(columns, query_times) for function in functions]
        masks = [part.errors for part in parts if part.errors is not None]
        errors = np.logical_or.reduce(masks) if masks else None
        return Column(combine(*(part.values for part in parts)), errors)

    return compute


def _to_records(*fields: pa.Array) -> pa.Array:
    return pa.StructArray.from_arrays(fields, [*map(str, range(len(fields)))])


class Slots(tuple[CompiledAggregation, ...]):
    """A view's compiled aggregations, in order, and their storage groups.

    Small aggregations are read as a group, which is cheaper than locating each one. A potentially
    large aggregation gets a dedicated group.
    """

    storage: Storage
    owners: tuple[int, ...]
    """The aggregation that stores each one's partials, usually itself. Only owners have tiles."""
    index_by_name: dict[str, int]

    def __new__(cls, slots: Iterable[CompiledAggregation]) -> Slots:
        """Creates the ordered collection and assigns each aggregation to a storage group."""
        instance = super().__new__(cls, slots)
        instance.index_by_name = {slot.name: index for index, slot in enumerate(instance)}
        instance.owners = _find_owners(instance)
        instance.storage = _plan_storage(instance)
        return instance

    def stored(self, name: str) -> Slot:
        """Returns where an aggregation is stored."""
        return self.storage.slots[self.index_by_name[name]]


def _find_owners(slots: Slots) -> tuple[int, ...]:
    """Of the aggregations that can share their partials, the one that reaches furthest has them."""
    keys = [computation_key(_sharing_key(slot.spec, index)) for index, slot in enumerate(slots)]
    reaches = [slot.spec.event_count or slot.spec.ending or 0 for slot in slots]
    owners = {keys[index]: index for index in sorted(range(len(slots)), key=reaches.__getitem__)}
    return tuple(owners[key] for key in keys)


def _sharing_key(spec: Aggregation, index: int) -> Aggregation | int:
    spec = spec.whole_event()
    if spec.event_count is not None:
        inputs = ("of", "against", "condition", "group", "siblings", "position")
        return Aggregation("", **{name: getattr(spec, name) for name in inputs})
    if spec.ending is not None:
        return replace(spec, ending=0)
    return index if spec.position is None else spec


def _plan_storage(slots: Slots) -> Storage:
    members: dict[tuple[int, int, int, int], list[int]] = {}
    for index, slot in enumerate(slots):
        if slots.owners[index] == index:
            separate_key = index if slot.spec.event_count or _may_be_large(slot) else -1
            key = slot.spec.lookback or 0, slot.hop or 0, slot.segment, separate_key
            members.setdefault(key, []).append(index)
    groups = [
        Group(number, *key[:3], indexes, [slots[index].algebra for index in indexes])
        for number, (key, indexes) in enumerate(members.items())
    ]
    places = {index: (each, place) for each in groups for place, index in enumerate(each.members)}
    stored = [
        Slot(
            index,
            slot.algebra,
            *places[slots.owners[index]],
            lookback=slot.spec.lookback or 0,
            ending=slot.spec.ending or 0,
            counts_nulls=slot.spec.event_count is not None,
        )
        for index, slot in enumerate(slots)
    ]
    return Storage(groups, stored)


def _may_be_large(slot: CompiledAggregation) -> bool:
    spec = slot.spec
    is_large = KINDS[spec.kind].is_large or (spec.k or 1) > _MAX_SMALL_K
    return is_large or spec.group is not None or is_list(slot.dtype) or spec.position is not None
