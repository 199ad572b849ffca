"""Choices between values."""

from __future__ import annotations

import operator
from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from itertools import pairwise
from typing import TYPE_CHECKING, Any, overload

import numpy as np
import pyarrow as pa

from tondo.features.errors import DefinitionError
from tondo.features.language.attributes import SuggestsMethods, raising_method
from tondo.features.language.columns import (
    Array,
    MaskedColumn,
    Result,
    Values,
    any_of,
    as_arrow,
    null_mask,
    pc,
    select,
    to_numpy,
)
from tondo.features.language.functions.building import (
    call,
    nodes,
    require_constants,
    require_operands,
)
from tondo.features.language.functions.registry import (
    NUMBERS,
    SCALARS,
    Nulls,
    Overload,
    Unit,
    define,
    explain_arguments,
)

if TYPE_CHECKING:
    from tondo.features.language.expressions import Expr, Lit, Operand

_Compiled = Callable[[Mapping[str, Any], int], Any]
_MISSING: Any = ...
_INCOMPLETE_WHEN_ERROR = "when() is incomplete", "Write when(…).then(…).otherwise(…)."
_MAX_LOOKUP_ENTRIES = 4_000


def _fill_null_row(value: _Compiled, fallback: _Compiled) -> _Compiled:
    return lambda row, q: fallback(row, q) if (result := value(row, q)) is None else result


def _fill_null_column(value: MaskedColumn, fallback: MaskedColumn) -> MaskedColumn:
    return select(~value.nulls | value.errors, value, fallback)


def _coalesce_row(*values: _Compiled) -> _Compiled:
    def evaluate(row: Mapping[str, Any], q: int) -> Any:
        for value in values:
            if (result := value(row, q)) is not None:
                return result
        return None

    return evaluate


def _if_row(condition: _Compiled, then: _Compiled, otherwise: _Compiled) -> _Compiled:
    return lambda row, q: then(row, q) if condition(row, q) else otherwise(row, q)


def _if_column(
    condition: MaskedColumn, then: MaskedColumn, otherwise: MaskedColumn
) -> MaskedColumn:
    result = select(condition.values & ~condition.nulls, then, otherwise)
    return replace(result, errors=result.errors | condition.errors)


def _extreme(is_better: Callable[[Any, Any], Any], arrow_name: str) -> Overload:
    def row(*values: Any) -> Any:
        best = None
        for value in values:
            if value is not None and (best is None or is_better(value, best) or value != value):
                best = value
        return best

    def column(*args: MaskedColumn) -> MaskedColumn:
        best = args[0]
        for arg in args[1:]:
            if isinstance(arg.values, np.ndarray):
                wins = is_better(arg.values, best.values) | (arg.values != arg.values)
            else:
                wins = to_numpy(pc.call_function(arrow_name, [arg.values, best.values]))
            best = select(~arg.nulls & (best.nulls | wins), arg, best)
        return replace(best, errors=any_of(arg.errors for arg in args))

    return Overload("T, ... -> T", row, column, SCALARS)


def _position_column(values: Values, positions: Mapping[Any, int]) -> Array:
    keys = [*positions]
    if isinstance(values, np.ndarray) and values.dtype == np.float64:
        values, keys = values + 0.0, [key + 0.0 for key in keys]  # Arrow tells -0.0 from 0.0
    values = as_arrow(values)
    indices = to_numpy(pc.index_in(values, pa.array(keys, values.type)).fill_null(-1))
    return np.array([*positions.values(), -1], np.int64).take(indices)


@define(
    Overload(
        "T, T, ... -> int",
        lambda value, positions: positions.get(value, -1),
        _position_column,
        SCALARS,
    ),
    op="position",
    unit=Unit.COMPARE,
    constants_from=1,
    prepare=lambda *keys: {key: index for index, key in enumerate(keys) if key == key},
    examples={"n.lookup({7: 'week'})": "week"},
)
def _lookup(value: Any, keys: Sequence[Lit]) -> Expr:
    """Finds the index of the value among the keys, or -1: the first half of ``lookup``."""
    return call("position", value, *keys)


def _lookup_row(position: _Compiled, default: _Compiled, *values: Any) -> _Compiled:
    def evaluate(row: Mapping[str, Any], q: int) -> Any:
        index = position(row, q)
        if index is None:
            return None
        return values[index] if 0 <= index < len(values) else default(row, q)

    return evaluate


def _lookup_column(position: MaskedColumn, default: MaskedColumn, *values: Any) -> MaskedColumn:
    table = pa.array(values, as_arrow(default.values[:0]).type)
    is_found = (position.values >= 0) & (position.values < len(values))
    entries = table.take(as_arrow(position.values, ~is_found | position.nulls))
    entry_values = to_numpy(entries) if isinstance(default.values, np.ndarray) else entries
    matches = MaskedColumn(entry_values, null_mask(entries), position.errors)
    return select(is_found | position.nulls | position.errors, matches, default)


class ChoiceMethods:
    """The methods of expressions that replace a value."""

    __slots__ = ()

    @define(
        Overload("T, T -> T", _fill_null_row, _fill_null_column),
        unit=Unit.SHARE,
        nulls=Nulls.LAZY,
        examples={"missing.fill_null(0)": 0.0},
    )
    def fill_null(self, value: Any) -> Expr:
        """Replaces nulls with ``value``, a constant or an expression."""
        return call("fill_null", self, value)

    @define(examples={"x.fill_nan(None)": 2.5})
    def fill_nan(self, value: Any) -> Expr:
        """Replaces NaN with ``value``. With None, aggregations skip it."""
        return call("if", call("is_nan", self), value, self)

    @define(
        Overload(
            "T, T, ... -> int",
            lambda value, edges: bisect_right(edges, value) if value == value else None,
            lambda values, edges: Result(np.searchsorted(edges, values, "right"), values != values),
            (*NUMBERS, "time"),
        ),
        unit=Unit.COMPARE,
        constants_from=1,
        prepare=lambda *edges: sorted(edge for edge in edges if edge == edge),
        examples={"n.bins([0, 7, 30])": 2},
    )
    def bins(self, edges: Iterable[Any]) -> Expr:
        """Returns the number of ``edges`` that are at most the value, or null for NaN.

        The edges are ascending numbers, durations or times.
        """
        constants = require_constants("bins", edges, "bins([18, 30, 65])")
        values: list[Any] = [constant.value for constant in constants]
        if any(isinstance(edge, str) or edge != edge for edge in values) or any(
            a >= b for a, b in pairwise(values)
        ):
            raise DefinitionError(
                "bins() requires ascending numbers, durations or times, without repeats",
                "For example: bins([18, 30, 65]).",
            )
        return call("bins", self, *constants)

    @define(
        Overload("int, T, T, ... -> T", _lookup_row, _lookup_column, SCALARS),
        unit=Unit.CHOOSE,
        nulls=Nulls.LAZY,
        constants_from=2,
        examples={"s.lookup({'red wine': 1, 'beer': 2}, default=0)": 1},
    )
    def lookup(self, table: Mapping[Any, Any], default: Any = None) -> Expr:
        """Looks the value up in a ``table`` of up to 4,000 constants.

        Other values give ``default``, which can be an expression. Null stays null.
        """
        example = "lookup({'a': 1, 'b': 2}, default=0)"
        if isinstance(table, type) or not hasattr(table, "items"):
            raise DefinitionError(
                "lookup() requires a dict", f"For example: {example}. To read a map, use get(key)."
            )
        entries = dict(table.items())
        if len(entries) > _MAX_LOOKUP_ENTRIES:
            raise DefinitionError(
                f"lookup() is limited to {_MAX_LOOKUP_ENTRIES:,} entries",
                "Load the table as a source, and define a view of it.",
            )
        keys = require_constants("lookup", entries, example)
        # Sorting keeps the dict's order out of the fingerprint.
        pairs = sorted(
            zip(keys, entries.values(), strict=True), key=lambda pair: str(pair[0].value)
        )
        position = _lookup(self, [key for key, _ in pairs])
        return call("lookup", position, default, *(nodes.lit(value) for _, value in pairs))


@define(
    Overload("T, ... -> T", _coalesce_row, lambda *args: reduce(_fill_null_column, args)),
    unit=Unit.SHARE,
    nulls=Nulls.LAZY,
    examples={"coalesce(missing, x, 0)": 2.5},
)
def coalesce(*values: Any) -> Expr:
    """Returns the first of the ``values`` that is not null."""
    return call("coalesce", *require_operands("coalesce", values))


@define(
    _extreme(operator.gt, "greater"),
    unit=Unit.SHARE,
    nulls=Nulls.HANDLE,
    examples={"greatest(x, n, missing)": 7.0},
)
def greatest(*values: Any) -> Expr:
    """Returns the largest of the ``values``, skipping nulls. NaN if one of them is NaN."""
    return call("greatest", *require_operands("greatest", values))


@define(
    _extreme(operator.lt, "less"),
    unit=Unit.SHARE,
    nulls=Nulls.HANDLE,
    examples={"least(x, n, missing)": 2.5},
)
def least(*values: Any) -> Expr:
    """Returns the smallest of the ``values``, skipping nulls. NaN if one of them is NaN."""
    return call("least", *require_operands("least", values))


class _WhenBuilder(SuggestsMethods):
    """Base class for a ``when`` chain that is still missing its ``otherwise``."""

    __slots__ = ()
    _noun = "an incomplete when()"

    def _hints(self) -> Mapping[str, str]:
        return dict.fromkeys(
            (*dir(nodes.Expr), "when", "then", "otherwise"), _INCOMPLETE_WHEN_ERROR[1]
        )

    __add__ = __radd__ = __sub__ = __rsub__ = __mul__ = __rmul__ = raising_method(
        *_INCOMPLETE_WHEN_ERROR
    )
    __truediv__ = __rtruediv__ = __floordiv__ = __mod__ = __neg__ = raising_method(
        *_INCOMPLETE_WHEN_ERROR
    )
    __lt__ = __le__ = __gt__ = __ge__ = __and__ = __or__ = __invert__ = raising_method(
        *_INCOMPLETE_WHEN_ERROR
    )
    __rfloordiv__ = __rmod__ = __rand__ = __ror__ = __abs__ = __pow__ = __rpow__ = __getitem__ = (
        raising_method(*_INCOMPLETE_WHEN_ERROR)
    )


def reject_incomplete_when(value: Any) -> None:
    """Raises DefinitionError for a ``when`` without its ``otherwise``."""
    if isinstance(value, _WhenBuilder):
        raise DefinitionError(*_INCOMPLETE_WHEN_ERROR)


@dataclass(frozen=True, slots=True, eq=False)
class When(_WhenBuilder):
    """The result of ``when(…)``, which must be followed by ``then()``."""

    condition: Expr
    previous: Then | None = None

    @explain_arguments("when((a > 0) & (b > 0)).then(1).otherwise(0)")
    def then(self, value: Any) -> Then:
        """Sets the value to return when the condition is true."""
        return Then(self.condition, nodes.to_expr(value), self.previous)


@dataclass(frozen=True, slots=True, eq=False)
class Then(_WhenBuilder):
    """The result of ``when(…).then(…)``, to be followed by ``when()`` or ``otherwise()``."""

    condition: Expr
    value: Expr
    previous: Then | None = None

    @explain_arguments("when((a > 0) & (b > 0)).then(1).otherwise(0)")
    def when(self, condition: Operand) -> When:
        """Adds a case that applies if no earlier condition is true."""
        return When(nodes.to_expr(condition), self)

    @explain_arguments("when((a > 0) & (b > 0)).then(1).otherwise(0)")
    def otherwise(self, value: Any) -> Expr:
        """Completes the expression with the value to return when no condition is true."""
        conditional_expr = call("if", self.condition, self.value, value)
        return (
            conditional_expr if self.previous is None else self.previous.otherwise(conditional_expr)
        )


@overload
def when(condition: Operand) -> When: ...
@overload
def when(condition: Operand, then: Any, otherwise: Any) -> Expr: ...
@define(
    Overload("bool, T, T -> T", _if_row, _if_column),
    op="if",
    unit=Unit.CHOOSE,
    nulls=Nulls.LAZY,
    hint="Use a bool condition.",
    examples={"when(n > 9).then('high').when(n > 3).then('medium').otherwise('low')": "medium"},
)
def when(condition: Operand, then: Any = _MISSING, otherwise: Any = _MISSING) -> When | Expr:
    """Builds a conditional expression: ``when(c).then(x).otherwise(y)`` or ``when(c, x, y)``.

    Args:
        condition: A bool expression. Null counts as false.
        then: The value if the condition is true.
        otherwise: The value if the condition is false or null.
    """
    builder = When(nodes.to_expr(condition))
    if then is _MISSING and otherwise is _MISSING:
        return builder
    if then is _MISSING or otherwise is _MISSING:
        raise DefinitionError(
            "when() requires both then= and otherwise=, or neither",
            "Use when(condition, then, otherwise).",
        )
    return builder.then(then).otherwise(otherwise)
