"""Immutable expression trees for the feature language, built with Python operators."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from types import FunctionType
from typing import TYPE_CHECKING, Any, NoReturn

import numpy as np

from tondo.features.durations import (
    DurationPower,
    ScaledDuration,
    as_duration,
    is_duration,
    remove_float_noise,
    to_plain_number,
)
from tondo.features.errors import DefinitionError
from tondo.features.language.attributes import SuggestsMethods, raising_method
from tondo.features.language.functions.calendar import CalendarMethods
from tondo.features.language.functions.casts import CastMethods
from tondo.features.language.functions.choices import ChoiceMethods
from tondo.features.language.functions.choices import (
    reject_incomplete_when as reject_incomplete_when,
)
from tondo.features.language.functions.choices import when as when
from tondo.features.language.functions.conditions import ConditionMethods
from tondo.features.language.functions.distributions import DistributionMethods
from tondo.features.language.functions.gathering import GatherMethods
from tondo.features.language.functions.lists import ListMethods
from tondo.features.language.functions.numbers import NumberMethods
from tondo.features.language.functions.numbers import geo_distance as geo_distance
from tondo.features.language.functions.operators import ArithmeticMethods
from tondo.features.language.functions.reductions import ReductionMethods
from tondo.features.language.functions.registry import FUNCTIONS, explain_arguments
from tondo.features.language.functions.strings import StringMethods
from tondo.features.language.functions.vectors import cosine as cosine
from tondo.features.language.functions.vectors import dot as dot
from tondo.features.language.hints import METHOD_HINTS
from tondo.features.language.uncalled import Uncalled, require_parentheses
from tondo.features.values.checks import check_pandas_timedelta
from tondo.features.values.dtypes import DType, dtype_of
from tondo.features.values.timestamps import to_epoch_micros

if TYPE_CHECKING:
    from tondo.features.language.aggregations import Aggregation, EventCount
    from tondo.features.user_code.specs import FunctionSpec

Scalar = bool | int | float | str | None


OPERATOR_SYMBOLS = {
    op: function.symbol
    for op, function in FUNCTIONS.items()
    if function.symbol and function.overloads[0].patterns(2)
}
"""The symbols of the binary operations."""

_REFLECTED_METHODS: dict[np.ufunc, str] = {
    np.add: "__radd__", np.subtract: "__rsub__", np.multiply: "__rmul__",
    np.true_divide: "__rtruediv__", np.floor_divide: "__rfloordiv__", np.remainder: "__rmod__",
    np.bitwise_and: "__rand__", np.bitwise_or: "__ror__", np.equal: "__eq__",
    np.not_equal: "__ne__", np.less: "__gt__", np.less_equal: "__ge__", np.greater: "__lt__",
    np.greater_equal: "__le__", np.power: "__rpow__",
}  # fmt: skip
"""Maps each NumPy ufunc to the corresponding reflected operator method."""


def _unsupported_operator(operator: str, hint: str) -> Callable[..., NoReturn]:
    return raising_method(f"expressions do not support {operator}", hint)


class Operand(
    ArithmeticMethods,
    CalendarMethods,
    CastMethods,
    ChoiceMethods,
    ConditionMethods,
    DistributionMethods,
    GatherMethods,
    ListMethods,
    NumberMethods,
    ReductionMethods,
    StringMethods,
    SuggestsMethods,
):
    """The operators and methods that expressions and aggregations share."""

    __slots__ = ()

    def _as_expr(self) -> Expr:
        raise NotImplementedError

    def _hints(self) -> Mapping[str, str]:
        return METHOD_HINTS

    def __array_ufunc__(self, ufunc: np.ufunc, method: str, *inputs: Any, **options: Any) -> Expr:
        """Allows a NumPy scalar as the left operand, and rejects other NumPy functions."""
        left = inputs[0]
        if isinstance(left, np.ndarray) and left.ndim == 0:  # comparisons wrap their scalar
            left = left[()]
        is_operator = method == "__call__" and not options and ufunc in _REFLECTED_METHODS
        if is_operator and isinstance(left, np.generic):
            result: Expr = getattr(self, _REFLECTED_METHODS[ufunc])(left)
            return result
        name = ufunc.__name__
        hint = (
            f"Use the method col('x').{name}()."
            if hasattr(Operand, name)
            else METHOD_HINTS.get(name)
        )
        raise DefinitionError(
            f"expressions do not support NumPy's {name}() or NumPy arrays",
            hint or "Use operators, when(), or methods such as col('x').log(), sqrt() and clip().",
        )

    __array_function__ = _unsupported_operator(
        "NumPy's functions", "Use when(…).then(…).otherwise(…), or methods such as clip()."
    )

    def _repr_pretty_(self, printer: Any, cycle: bool) -> None:
        """Shows the formula in a notebook."""
        from tondo.features.language.feature_text import format_feature

        printer.text(format_feature(self._as_expr()))

    def __hash__(self) -> int:
        return object.__hash__(self)

    __bool__ = raising_method(
        "an expression has no truth value",
        "Use & | ~ instead of and/or/not, and is_in([…]) instead of `in`. Put comparisons in "
        "parentheses. Instead of Python's max() and min(), use greatest(a, b) and least(a, b).",
    )
    __contains__ = _unsupported_operator(
        "in", "Use contains(…) for strings, lists and maps, and is_in([…]) for constants."
    )
    __iter__ = _unsupported_operator(
        "loops", "Remove the loop. Expressions are evaluated once per event."
    )
    __len__ = _unsupported_operator("len()", "Use length() for strings, lists and maps.")
    __float__ = __int__ = _unsupported_operator(
        "float(), int() and math functions", "Use cast(), or methods such as log() and sqrt()."
    )
    __xor__ = __rxor__ = _unsupported_operator(
        "^", "Use ** for a power, or != between two conditions."
    )
    __matmul__ = __rmatmul__ = _unsupported_operator("@", "Use dot(a, b).")
    __divmod__ = __rdivmod__ = _unsupported_operator("divmod()", "Use // and %.")
    __pos__ = _unsupported_operator("unary +", "Remove the +.")
    __lshift__ = __rlshift__ = __rshift__ = __rrshift__ = _unsupported_operator(
        "<< and >>", "Use * or // with a power of two."
    )


require_parentheses(Operand)


class Expr(Operand):
    """A lazy expression in the feature language, such as ``col("price") * col("quantity")``."""

    __slots__ = ()
    _noun = "an expression"

    def _as_expr(self) -> Expr:
        return self

    @explain_arguments("(max(x) - min(x)).over(days(7))")
    def over(
        self, window: int | timedelta | EventCount, *, ending: int | timedelta | None = None
    ) -> Expr:
        """Sets ``window`` and ``ending`` on each aggregation in the expression."""
        from tondo.features.language.composition import modify_aggregations

        return modify_aggregations(self, "over", lambda each: each.over(window, ending=ending))

    @explain_arguments("(max(x) - min(x)).where(x > 0), or when(…).then(…).otherwise(…)")
    def where(self, condition: Expr) -> Expr:
        """Filters the events of each aggregation in the expression by a ``condition``."""
        from tondo.features.language.composition import modify_aggregations

        return modify_aggregations(self, "where", lambda each: each.where(condition))

    @explain_arguments("(sum(x) / count()).including_request()")
    def including_request(self) -> Expr:
        """Counts the request as one more event in each aggregation in the expression."""
        from tondo.features.language.composition import modify_aggregations

        return modify_aggregations(self, "including_request", lambda each: each.including_request())

    def names(self) -> tuple[str, ...]:
        """The distinct names the expression reads: ``x`` for a column, ``@x`` for a feature."""
        names = (
            node.name if isinstance(node, Col) else f"@{node.name}"
            for node in walk(self)
            if isinstance(node, (Col, Ref))
        )
        return tuple(dict.fromkeys(names))


@dataclass(frozen=True, slots=True, eq=False)
class Col(Expr):
    """A column of the source, or a request field."""

    name: str


@dataclass(frozen=True, slots=True, eq=False)
class Ref(Expr):
    """A reference to a ``feature`` in the same view, or to ``view:feature``."""

    name: str


@dataclass(frozen=True, slots=True, eq=False)
class Lit(Expr):
    """A literal value. Timestamps are stored as epoch microseconds with the dtype ``time``.

    ``is_new`` is false for a constant that was read from storage, which must never be rejected.
    ``is_date`` marks a new constant that was written as a date.
    """

    value: Scalar
    dtype: DType | None
    is_new: bool = field(default=False, init=False, compare=False, repr=False)
    is_date: bool = field(default=False, init=False, compare=False, repr=False)


@dataclass(frozen=True, slots=True, eq=False)
class DurationLit(Lit):
    """A duration constant. ``unit`` is the size of its unit in µs.

    ``unit`` is 0 for a constant such as ``100 / hours(1)``, which is not a duration. Until it is
    stored, ``as_power`` holds the same value as a power of a duration, if there is one.
    """

    unit: int = 1
    as_power: Expr | None = field(default=None, init=False, compare=False, repr=False)


@dataclass(frozen=True, slots=True, eq=False)
class QueryTime(Expr):
    """An expression node for the query timestamp. See ``query_time()``."""


@dataclass(frozen=True, slots=True, eq=False)
class Call(Expr):
    """An operation on expressions, with constant parameters."""

    op: str
    args: tuple[Expr, ...]
    params: tuple[Scalar | FunctionSpec, ...] = ()


@dataclass(frozen=True, slots=True, eq=False)
class Aggregated(Expr):
    """An unnamed aggregation inside an expression. Views replace it with a reference."""

    aggregation: Aggregation


@explain_arguments("col('amount')")
def col(name: str) -> Expr:
    """Refers to a source column or a request field by name, as in ``col("amount")``."""
    return Col(_validate_name("col", name))


@explain_arguments("ref('view:feature')")
def ref(name: str) -> Expr:
    """Refers to a ``feature`` of the same view or, in a request view, to ``view:feature``."""
    return Ref(_validate_name("ref", name))


def _validate_name(kind: str, name: Any) -> str:
    if isinstance(name, str) and name:
        return name
    raise DefinitionError(f"{kind}({name!r}) requires a name", f"For example: {kind}('some_name').")


@explain_arguments("query_time()")
def query_time() -> Expr:
    """Returns the query timestamp: the request time online, or the spine row's time offline."""
    return QueryTime()


@explain_arguments("lit(1)")
def lit(value: Any) -> Lit:
    """Creates a literal expression. Raises DefinitionError for unsupported values."""
    if isinstance(value, Uncalled):
        value.reject()
    if isinstance(value, DurationPower):
        return _power_constant(value)
    check_pandas_timedelta(value)
    value = as_duration(value)
    if isinstance(value, np.generic) and not isinstance(value, np.datetime64):
        value = value.item()
    if is_duration(value):
        number = lit(remove_float_noise(to_plain_number(value)))
        unit = value.unit if isinstance(value, ScaledDuration) else 1
        return DurationLit(number.value, number.dtype, unit)
    if value is None:
        return Lit(None, None)
    if isinstance(value, datetime) and value.tzinfo is not None:
        return Lit(to_epoch_micros(value), "time")
    if isinstance(value, date) and not isinstance(value, datetime):
        midnight = lit(datetime(value.year, value.month, value.day, tzinfo=UTC))
        object.__setattr__(midnight, "is_date", True)
        return midnight
    if isinstance(value, str):
        return Lit(_validate_string(value), "str")
    if isinstance(value, (bool, float)) or (isinstance(value, int) and fits_int64(value)):
        constant = Lit(value, dtype_of(type(value)))
        object.__setattr__(constant, "is_new", True)
        return constant
    reject_incomplete_when(value)
    if isinstance(value, FunctionType) and value.__module__.startswith("tondo."):
        raise DefinitionError(
            f"{value.__name__} is a function, but is used as a value",
            f"Add parentheses: {value.__name__}().",
        )
    if any(cls.__name__ in ("BaseOffset", "relativedelta") for cls in type(value).__mro__):
        raise DefinitionError(
            f"{value!r} is not supported in feature expressions",
            "Use offset_by(), as in col('at').offset_by('1mo'), or a duration such as days(7).",
        )
    raise DefinitionError(
        f"{value!r} is not supported as a constant in feature expressions",
        "Use a bool, int (64 bits), float, str, datetime (with a time zone), duration or None.",
    )


def _power_constant(value: DurationPower) -> DurationLit:
    is_int = isinstance(value.exact, int) and fits_int64(value.exact)
    constant = (
        DurationLit(value.exact, "int", 0) if is_int else DurationLit(float(value), "float", 0)
    )
    if value and math.isfinite(value.power):
        # Rounding keeps the platform's pow() out of the fingerprint.
        root = float(f"{abs(float(value)) ** (1 / value.power):.14g}")
        power = DurationLit(root, "float") ** value.power
        object.__setattr__(constant, "as_power", power if value > 0 else -power)
    return constant


def fits_int64(value: int) -> bool:
    """Checks whether an integer is within the signed 64-bit range."""
    return -(2**63) <= value < 2**63


def is_utf8_encodable(text: str) -> bool:
    """Checks whether a string can be encoded as UTF-8, i.e. contains no lone surrogates."""
    return not any("\ud800" <= char <= "\udfff" for char in text)


def _validate_string(value: Any) -> str:
    if isinstance(value, str) and is_utf8_encodable(value):
        return str.__str__(value)  # str() of an enum member may return its name
    raise DefinitionError(f"{value!r} is not valid Unicode", "Use a str without lone surrogates.")


def to_expr(value: Any) -> Expr:
    """Converts a constant or an aggregation to an expression, unless it already is one."""
    return value._as_expr() if isinstance(value, Operand) else lit(value)


def walk(expr: Expr) -> Iterator[Expr]:
    """Yields an expression and all its subexpressions, depth first."""
    stack = [expr]
    while stack:
        node = stack.pop()
        yield node
        if isinstance(node, Call):
            stack.extend(reversed(node.args))


def uses_query_time(expr: Expr) -> bool:
    """Whether the expression uses ``query_time()``."""
    return any(isinstance(node, QueryTime) for node in walk(expr))
