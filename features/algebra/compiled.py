"""A view's compiled aggregations: their inputs, algebras and storage groups."""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.collections import Grouped
from tondo.features.algebra.decay import Decayed
from tondo.features.algebra.encoders import Encoder, get_encoder
from tondo.features.algebra.exact import ScaledInt
from tondo.features.algebra.factories import create_algebra
from tondo.features.algebra.kinds import Algebra, EventOrder, Partial
from tondo.features.algebra.lists import pack_lists, to_sortable_array
from tondo.features.algebra.newest_events import FAILED as FAILED
from tondo.features.algebra.newest_events import NULL_EVENT, NewestEvents
from tondo.features.algebra.pairs import pack_columns
from tondo.features.errors import ValueStateError
from tondo.features.language.aggregation_kinds import KINDS
from tondo.features.language.aggregation_types import value_dtype
from tondo.features.language.aggregations import COUNT_AGGREGATIONS, Aggregation
from tondo.features.language.compile_columns import Column, ColumnFunction, compile_columns
from tondo.features.language.equivalence import computation_key
from tondo.features.language.expressions import Expr
from tondo.features.language.python_calls import calls_python
from tondo.features.language.types import annotate_types, can_fail
from tondo.features.values.dtypes import DType, as_list, is_list
from tondo.features.values.windows import resolve_hop, window_start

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
        """The length (µs) of a shifted window's segments (see ``segments``), otherwise 0."""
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
    base_algebra = create_algebra(spec, dtype)
    algebra: Algebra = (
        base_algebra
        if spec.group is None
        else Grouped(base_algebra, spec.kind in COUNT_AGGREGATIONS)
    )
    algebra = algebra if before_image is None else _ReversibleAlgebra(algebra)
    if spec.event_count is not None:
        algebra = NewestEvents(algebra, spec.event_count)
    elif is_fallible:
        algebra = _FallibleAlgebra(algebra)
    return CompiledAggregation(
        name=name,
        spec=spec,
        dtype=dtype,
        algebra=algebra,
        inner=base_algebra,
        window=spec.window,
        hop=None if spec.window is None else resolve_hop(spec.window, view_hop),
        is_count=spec.kind in COUNT_AGGREGATIONS,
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


class _ReversibleAlgebra:
    """Adds support for retractions to an additive algebra. Inputs are (value, sign) pairs.

    An event and its retraction may be in different partials. They cancel out when the partials are
    merged.
    """

    def __init__(self, inner: Algebra) -> None:
        self._add = inner.add
        self.empty, self.merge, self._finish = inner.empty, inner.merge, inner.finish
        self.write, self.read = inner.write, inner.read

    def finish(self, partial: Partial) -> Any:
        if (partial if isinstance(partial, int) else partial[0]) < 0:
            raise ValueStateError("more rows were retracted than stored")
        return self._finish(partial)

    def add(self, partial: Partial, value: tuple[Any, int], order: EventOrder) -> Partial:
        if value[1] > 0:
            return self._add(partial, value[0], order)
        return self.merge(partial, negate(self._add(self.empty(), value[0], order)))


class _FallibleAlgebra(Algebra):
    """Wraps an algebra to count failed values. Any failure turns the result into an error."""

    def __init__(self, inner: Algebra) -> None:
        self._inner = inner

    def empty(self) -> Partial:
        return 0, self._inner.empty()

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        failure_count, inner_partial = partial
        if value is FAILED:
            return failure_count + 1, inner_partial
        return failure_count, self._inner.add(inner_partial, value, order)

    def merge(self, a: Partial, b: Partial) -> Partial:
        return a[0] + b[0], self._inner.merge(a[1], b[1])

    def finish(self, partial: Partial) -> Any:
        if partial[0]:
            raise ValueStateError(f"{partial[0]} values could not be computed")
        return self._inner.finish(partial[1])

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        out.integer(partial[0])
        self._inner.write(partial[1], out)

    def read(self, data: BinaryReader) -> Partial:
        return data.integer(), self._inner.read(data)


def negate(partial: Partial) -> Partial:
    """Returns the inverse of a partial, which cancels it when the two are merged."""
    if isinstance(partial, ScaledInt):
        return ScaledInt(-partial.mantissa, partial.exponent)
    if isinstance(partial, tuple):
        parts = (negate(part) for part in partial)
        return type(partial)(*parts) if hasattr(partial, "_fields") else tuple(parts)
    return -partial


@dataclass(frozen=True, slots=True)
class AggregationGroup:
    """Aggregations that are stored and read together; ``members`` are their indexes.

    They have no time window, or share a hop and start ``window`` µs before the query time.
    ``segment`` is 0 unless the window is shifted.
    """

    window: int | None
    hop: int | None
    members: tuple[int, ...]
    algebras: tuple[Algebra, ...]
    segment: int = 0

    def oldest_hop[Time: (int, npt.NDArray[np.int64])](self, query_time: Time) -> Time:
        """Returns the start of the oldest hop that a windowed group keeps at a time (µs)."""
        return window_start(query_time, self.window or 0, self.segment or self.hop or 1)


class Slots(tuple[CompiledAggregation, ...]):
    """A view's compiled aggregations, in order, and their storage groups.

    Small aggregations are read as a group, which is cheaper than locating each one. A potentially
    large aggregation gets a dedicated group.
    """

    groups: tuple[AggregationGroup, ...]
    places: tuple[tuple[int, int], ...]
    """The (group index, index within the group) of each aggregation."""
    owners: tuple[int, ...]
    """The aggregation that stores each one's partials, usually itself. Only owners have tiles."""
    index_by_name: dict[str, int]
    encoders: tuple[Encoder, ...]
    header: struct.Struct
    """The header of a packed cell: its format, the number of blocks, and their offsets."""

    def __new__(cls, slots: Iterable[CompiledAggregation]) -> Slots:
        """Creates the ordered collection and assigns each aggregation to a storage group."""
        instance = super().__new__(cls, slots)
        instance.index_by_name = {slot.name: index for index, slot in enumerate(instance)}
        instance.owners = _find_owners(instance)
        instance.groups = _group_aggregations(instance)
        locations = {
            index: (group_index, member_index)
            for group_index, group in enumerate(instance.groups)
            for member_index, index in enumerate(group.members)
        }
        instance.header = struct.Struct(f"<BH{len(instance.groups) + 1}I")
        instance.places = tuple(locations[owner] for owner in instance.owners)
        instance.encoders = tuple(get_encoder(slot.algebra) for slot in instance)
        return instance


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


def _group_aggregations(slots: Slots) -> tuple[AggregationGroup, ...]:
    groups: dict[Any, list[int]] = {}
    for index, slot in enumerate(slots):
        if slots.owners[index] == index:
            separate_key = index if slot.spec.event_count or _may_be_large(slot) else -1
            key = slot.spec.lookback, slot.hop, slot.segment, separate_key
            groups.setdefault(key, []).append(index)
    return tuple(
        AggregationGroup(
            window, hop, tuple(members), tuple(slots[index].algebra for index in members), segment
        )
        for (window, hop, segment, _), members in groups.items()
    )


def _may_be_large(slot: CompiledAggregation) -> bool:
    spec = slot.spec
    is_large = KINDS[spec.kind].is_large or (spec.k or 1) > _MAX_SMALL_K
    return is_large or spec.group is not None or is_list(slot.dtype) or spec.position is not None
