"""Comparisons and logic."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Iterable, Mapping, Set
from functools import partial
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import DefinitionError
from tondo.features.language.columns import (
    MaskedColumn,
    Values,
    pc,
)
from tondo.features.language.functions.building import (
    call,
    nodes,
    require_choice,
    require_constants,
)
from tondo.features.language.functions.operators import reflected
from tondo.features.language.functions.registry import (
    SCALARS,
    Nulls,
    Overload,
    Unit,
    define,
)

if TYPE_CHECKING:
    from tondo.features.language.expressions import Expr

_SCALAR_HINT = "Use scalar values, not lists or maps."
_BOOL_HINT = "Use a bool, such as a comparison."


def _comparison(compare: Callable[[Any, Any], Any], arrow_name: str) -> Overload:
    def column(a: Values, b: Values) -> Values:
        # Arrow compares UTF-8 bytes, which have the order of their code points.
        return compare(a, b) if isinstance(a, np.ndarray) else pc.call_function(arrow_name, [a, b])

    return Overload("T, T -> bool", compare, column, SCALARS)


_define_comparison = partial(define, unit=Unit.COMPARE, hint=_SCALAR_HINT)


def _logical_operator(dominant: bool) -> Overload:
    """Builds three-valued ``and`` (if ``dominant`` is False) or ``or`` (if it is True)."""

    def row(left: Callable[..., Any], right: Callable[..., Any]) -> Callable[..., Any]:
        def evaluate(row: Mapping[str, Any], q: int) -> Any:
            a, b = left(row, q), right(row, q)
            if a is dominant or b is dominant:
                return dominant
            return None if a is None or b is None else not dominant

        return evaluate

    def column(a: MaskedColumn, b: MaskedColumn) -> MaskedColumn:
        is_decided = ((a.values == dominant) & ~a.nulls) | ((b.values == dominant) & ~b.nulls)
        return MaskedColumn(
            is_decided == dominant, (a.nulls | b.nulls) & ~is_decided, a.errors | b.errors
        )

    return Overload("bool, bool -> bool", row, column)


def _is_in_column(values: Values, constants: frozenset[Any]) -> Values:
    if isinstance(values, np.ndarray):
        return np.isin(values, np.array([*constants], values.dtype), kind="sort")
    return pc.is_in(values, pa.array([*constants], values.type))


def _reject_none(other: object) -> object:
    if other is None:
        raise DefinitionError(
            "a comparison with None is always null", "Use is_null() or is_not_null()."
        )
    return other


class ConditionMethods:
    """The comparisons and logical operators of expressions."""

    __slots__ = ()

    @_define_comparison(_comparison(operator.eq, "equal"), symbol="==", examples={"n == 7": True})
    def __eq__(self, other: object) -> Expr:  # type: ignore[override]
        """Tests for equality. NaN equals nothing."""
        return call("eq", self, _reject_none(other))

    @_define_comparison(
        _comparison(operator.ne, "not_equal"), symbol="!=", examples={"n != 7": False}
    )
    def __ne__(self, other: object) -> Expr:  # type: ignore[override]
        """Tests for inequality."""
        return call("ne", self, _reject_none(other))

    @_define_comparison(_comparison(operator.lt, "less"), symbol="<", examples={"n < 7": False})
    def __lt__(self, other: Any) -> Expr:
        """Tests whether the value is smaller. Strings are ordered by code point."""
        return call("lt", self, other)

    @_define_comparison(
        _comparison(operator.le, "less_equal"), symbol="<=", examples={"n <= 7": True}
    )
    def __le__(self, other: Any) -> Expr:
        """Tests whether the value is smaller or equal."""
        return call("le", self, other)

    @_define_comparison(_comparison(operator.gt, "greater"), symbol=">", examples={"n > x": True})
    def __gt__(self, other: Any) -> Expr:
        """Tests whether the value is greater."""
        return call("gt", self, other)

    @_define_comparison(
        _comparison(operator.ge, "greater_equal"), symbol=">=", examples={"x >= n": False}
    )
    def __ge__(self, other: Any) -> Expr:
        """Tests whether the value is greater or equal."""
        return call("ge", self, other)

    @define(
        _logical_operator(False),
        symbol="&",
        nulls=Nulls.LAZY,
        hint=_BOOL_HINT,
        examples={"(n < 0) & (missing > 0)": False},
    )
    def __and__(self, other: Any) -> Expr:
        """Tests whether both conditions are true. False if one is false and the other null."""
        return call("and", self, other)

    @define(
        _logical_operator(True),
        symbol="|",
        nulls=Nulls.LAZY,
        hint=_BOOL_HINT,
        examples={"(n > 0) | (missing > 0)": True},
    )
    def __or__(self, other: Any) -> Expr:
        """Tests whether either condition is true, even if the other is null."""
        return call("or", self, other)

    __rand__, __ror__ = reflected("and"), reflected("or")

    @define(
        Overload("bool -> bool", operator.not_, np.logical_not),
        op="not",
        symbol="~",
        hint=_BOOL_HINT,
        examples={"~(n > 0)": False},
    )
    def __invert__(self) -> Expr:
        """Negates a condition."""
        return call("not", self)

    @_define_comparison(
        Overload(
            "T, T, ... -> bool", lambda value, constants: value in constants, _is_in_column, SCALARS
        ),
        constants_from=1,
        prepare=lambda *constants: frozenset(each for each in constants if each == each),
        examples={"n.is_in([5, 7])": True},
    )
    def is_in(self, values: Iterable[Any], *more: Any) -> Expr:
        """Tests whether the value is in a list of constants. A null input returns null."""
        if isinstance(values, nodes.Operand):
            raise DefinitionError(
                "is_in() requires a list of constants, not an expression",
                "Use contains(), as in col('tags').contains(col('x')) or, outside an aggregation, "
                "last(x, k=2).contains(first(x)). For two lists, use set_intersection().",
            )
        if more:
            raise DefinitionError(
                f"is_in({', '.join(map(repr, (values, *more)))}) requires a list",
                "For example: is_in(['a', 'b']). To search a column of lists, use "
                "col('tags').contains(col('x')).",
            )
        constants = require_constants("is_in", values, "is_in(['a', 'b'])")
        if isinstance(values, Set) and any(each.dtype in ("str", "time") for each in constants):
            # Their order differs in each process, and the fingerprint would change with it.
            constants.sort(key=lambda constant: str(constant.value))
        return call("is_in", self, *constants)

    @define(examples={"n.is_between(1, 7)": True, "n.is_between(1, 7, closed='left')": False})
    def is_between(self, low: Any, high: Any, closed: str = "both") -> Expr:
        """Tests whether the value is in a range.

        Args:
            low: The lower bound.
            high: The upper bound.
            closed: The bounds to include: ``both``, ``left``, ``right`` or ``none``.
        """
        require_choice("is_between", closed, "both", "left", "right", "none")
        is_above = call("ge" if closed in ("both", "left") else "gt", self, _reject_none(low))
        return is_above & call(
            "le" if closed in ("both", "right") else "lt", self, _reject_none(high)
        )

    @define(
        Overload(
            "any -> bool",
            lambda value: lambda row, q: value(row, q) is None,
            lambda arg: MaskedColumn(arg.nulls & ~arg.errors, np.zeros_like(arg.nulls), arg.errors),
        ),
        nulls=Nulls.LAZY,
        examples={"missing.is_null()": True},
    )
    def is_null(self) -> Expr:
        """Returns a boolean expression that is true where the value is null."""
        return call("is_null", self)

    @define(examples={"missing.is_not_null()": False})
    def is_not_null(self) -> Expr:
        """Returns a boolean expression that is true where the value is not null."""
        return ~self.is_null()

    @define(
        Overload("float -> bool", math.isnan, np.isnan),
        unit=Unit.COUNT,
        examples={"x.is_nan()": False},
    )
    def is_nan(self) -> Expr:
        """Tests whether a number is NaN, which is not the same as null."""
        return call("is_nan", self)

    @define(
        Overload("float -> bool", math.isfinite, np.isfinite),
        unit=Unit.COUNT,
        examples={"x.is_finite()": True},
    )
    def is_finite(self) -> Expr:
        """Tests whether a number is neither infinite nor NaN."""
        return call("is_finite", self)
