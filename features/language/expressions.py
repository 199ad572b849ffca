"""Immutable expression trees for the feature language, built with Python operators."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, NoReturn, overload
from zoneinfo import ZoneInfo

import numpy as np

from tondo.features.durations import (
    DurationPower,
    ScaledDuration,
    as_duration,
    is_duration,
    remove_float_noise,
    to_plain_number,
)
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.language.attributes import SuggestsMethods
from tondo.features.language.zones import check_zone
from tondo.features.values.checks import check_pandas_timedelta
from tondo.features.values.dtypes import DType, dtype_of

if TYPE_CHECKING:
    from tondo.features.language.aggregations import Aggregation

Scalar = bool | int | float | str | None
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MISSING: Any = object()


OPERATOR_SYMBOLS = {
    "add": "+", "sub": "-", "mul": "*", "div": "/", "floordiv": "//", "mod": "%",
    "gt": ">", "ge": ">=", "lt": "<", "le": "<=", "eq": "==", "ne": "!=", "and": "&", "or": "|",
}  # fmt: skip
"""The symbols of the binary operations."""

_REFLECTED_METHODS: dict[np.ufunc, str] = {
    np.add: "__radd__", np.subtract: "__rsub__", np.multiply: "__rmul__",
    np.true_divide: "__rtruediv__", np.floor_divide: "__rfloordiv__", np.remainder: "__rmod__",
    np.bitwise_and: "__rand__", np.bitwise_or: "__ror__", np.equal: "__eq__",
    np.not_equal: "__ne__", np.less: "__gt__", np.less_equal: "__ge__", np.greater: "__lt__",
    np.greater_equal: "__le__",
}  # fmt: skip
"""Maps each NumPy ufunc to the corresponding reflected operator method."""

_AGGREGATION_NAMES = ("count", "sum", "mean", "min", "max", "first", "last", "stddev", "variance")
_METHOD_HINTS = {
    **{name: f"Call it as a function: {name}(col('x'))." for name in _AGGREGATION_NAMES},
    **dict.fromkeys(
        ("over", "where", "by"), "Aggregate first, as in sum(col('x')).over(days(7)).where(…)."
    ),
    **dict.fromkeys(("str", "dt"), "Call the method directly, as in col('x').lower() or .hour()."),
    **dict.fromkeys(("when", "then", "otherwise"), "Write when(…).then(…).otherwise(…)."),
    **{unit: f"Divide a time difference by {unit}(1)." for unit in ("days", "hours", "seconds")},
    "alias": "A feature is named by its key in features={…}.",
    "astype": "Use cast(), as in cast(float).",
    "between": "Write (col('x') >= low) & (col('x') <= high).",
    "round": "Use floor() or ceil(). For one decimal place: (col('x') * 10 + 0.5).floor() / 10.",
    "total_seconds": "Time differences are already in seconds. Divide durations by seconds(1).",
}
_INCOMPLETE_WHEN_ERROR = "when() is incomplete", "Write when(…).then(…).otherwise(…)."


def raising_method(message: str, hint: str) -> Callable[..., NoReturn]:
    """Returns an operator method that always raises DefinitionError with this message and hint."""

    def fail(*_: Any) -> NoReturn:
        raise DefinitionError(message, hint)

    return fail


def _unsupported_operator(operator: str, hint: str) -> Callable[..., NoReturn]:
    return raising_method(f"expressions do not support {operator}", hint)


def _operator(op: str) -> Callable[[Operand, Any], Expr]:
    return lambda self, other: _call(op, self, other)


def _reflected_operator(op: str) -> Callable[[Operand, Any], Expr]:
    """Creates a reflected operator method, such as ``__rsub__`` for ``1 - col('x')``."""
    return lambda self, other: _call(op, other, self)


class Operand(SuggestsMethods):
    """The operators and methods that expressions and aggregations share."""

    __slots__ = ()

    def _as_expr(self) -> Expr:
        raise NotImplementedError

    def _hints(self) -> Mapping[str, str]:
        return _METHOD_HINTS

    __add__, __radd__ = _operator("add"), _reflected_operator("add")
    __sub__, __rsub__ = _operator("sub"), _reflected_operator("sub")
    __mul__, __rmul__ = _operator("mul"), _reflected_operator("mul")
    __truediv__, __rtruediv__ = _operator("div"), _reflected_operator("div")
    __floordiv__, __rfloordiv__ = _operator("floordiv"), _reflected_operator("floordiv")
    __mod__, __rmod__ = _operator("mod"), _reflected_operator("mod")
    __and__, __rand__ = _operator("and"), _reflected_operator("and")
    __or__, __ror__ = _operator("or"), _reflected_operator("or")
    __lt__, __le__ = _operator("lt"), _operator("le")
    __gt__, __ge__ = _operator("gt"), _operator("ge")

    def __array_ufunc__(self, ufunc: np.ufunc, method: str, *inputs: Any, **options: Any) -> Expr:
        """Allows a NumPy scalar as the left operand, and rejects other NumPy functions."""
        left = inputs[0]
        if isinstance(left, np.ndarray) and left.ndim == 0:  # comparisons wrap their scalar
            left = left[()]
        is_operator = method == "__call__" and not options and ufunc in _REFLECTED_METHODS
        if is_operator and isinstance(left, np.generic):
            result: Expr = getattr(self, _REFLECTED_METHODS[ufunc])(left)
            return result
        raise DefinitionError(
            f"expressions do not support NumPy's {ufunc.__name__}() or NumPy arrays",
            "Use operators, when(), or methods such as col('x').log(), sqrt(), clip(), is_null().",
        )

    __array_function__ = _unsupported_operator(
        "NumPy's functions", "Use when(…).then(…).otherwise(…), or methods such as clip()."
    )

    def __neg__(self) -> Expr:
        return _call("neg", self)

    def __abs__(self) -> Expr:
        return _call("abs", self)

    def __invert__(self) -> Expr:
        return _call("not", self)

    def __eq__(self, other: object) -> Expr:  # type: ignore[override]
        return _call("eq", self, _reject_none(other))

    def __ne__(self, other: object) -> Expr:  # type: ignore[override]
        return _call("ne", self, _reject_none(other))

    def __hash__(self) -> int:
        return object.__hash__(self)

    __bool__ = raising_method(
        "an expression has no truth value",
        "Use & | ~ instead of and/or/not, and is_in([…]) instead of `in`. Put comparisons in "
        "parentheses.",
    )
    __contains__ = _unsupported_operator(
        "in", "Use contains('…') for strings, is_in([…]) for constants."
    )
    __getitem__ = _unsupported_operator("[…]", "Use substring(start, count) for strings.")
    __iter__ = _unsupported_operator(
        "loops", "Remove the loop. Expressions are evaluated once per event."
    )
    __len__ = _unsupported_operator("len()", "Use length() for strings and lists.")
    __pow__ = __rpow__ = _unsupported_operator("**", "Use repeated multiplication or sqrt().")
    __round__ = _unsupported_operator("round()", "Use floor() or ceil().")
    __float__ = __int__ = _unsupported_operator(
        "float(), int() and math functions", "Use cast(), or methods such as log() and sqrt()."
    )
    __xor__ = __rxor__ = _unsupported_operator("^", "Use != between two conditions.")
    __matmul__ = __rmatmul__ = _unsupported_operator("@", "Use dot(a, b).")
    __divmod__ = __rdivmod__ = _unsupported_operator("divmod()", "Use // and %.")
    __pos__ = _unsupported_operator("unary +", "Remove the +.")
    __lshift__ = __rlshift__ = __rshift__ = __rrshift__ = _unsupported_operator(
        "<< and >>", "Use * or // with a power of two."
    )

    def is_null(self) -> Expr:
        """Returns a boolean expression that is true where the value is null."""
        return _call("is_null", self)

    def is_not_null(self) -> Expr:
        """Returns a boolean expression that is true where the value is not null."""
        return ~self.is_null()

    def fill_null(self, value: Any) -> Expr:
        """Replaces nulls with ``value``, a constant or an expression."""
        return _call("fill_null", self, value)

    def is_in(self, values: Iterable[Any], *more: Any) -> Expr:
        """Tests whether the value is in a list of constants. A null input returns null."""
        if more or isinstance(values, (str, Operand)) or not isinstance(values, Iterable):
            arguments = ", ".join(map(repr, (values, *more)))
            raise DefinitionError(
                f"is_in({arguments}) requires a list", "For example: is_in(['a', 'b'])."
            )
        if getattr(values, "ndim", 1) > 1:  # a data frame would give its column names
            raise DefinitionError(
                "is_in() requires a list, not a table", "Pass a column: is_in(table['a'])."
            )
        constants = [lit(value) for value in values]
        if isinstance(values, Set) and any(each.dtype in ("str", "time") for each in constants):
            # Their order differs in each process, and the fingerprint would change with it.
            constants.sort(key=lambda constant: str(constant.value))
        if not constants or any(constant.value is None for constant in constants):
            raise DefinitionError(
                "is_in() requires non-null constants", "Use is_null() to test for null."
            )
        return Call("is_in", (to_expr(self), *constants))

    def cast(self, to: Any) -> Expr:
        """Casts the value to another type. A failed conversion results in the ``error`` state.

        Casts between timestamps and integers use epoch microseconds. For a column in epoch seconds,
        use ``(col("x") * 1_000_000).cast(datetime)``.
        """
        return Call("cast", (to_expr(self),), (dtype_of(to),))

    def abs(self) -> Expr:
        """Returns the absolute value."""
        return _call("abs", self)

    def log(self) -> Expr:
        """Returns the natural logarithm, or null for zero and negative values."""
        return _call("log", self)

    def sqrt(self) -> Expr:
        """Returns the square root, or null for negative values."""
        return _call("sqrt", self)

    def floor(self) -> Expr:
        """Rounds down to the nearest integer. The result is a float."""
        return _call("floor", self)

    def ceil(self) -> Expr:
        """Rounds up to the nearest integer. The result is a float."""
        return _call("ceil", self)

    def clip(self, low: Any = None, high: Any = None) -> Expr:
        """Clamps the value to ``[low, high]``. NaN is unchanged.

        Args:
            low: The lower bound, or None for no lower bound.
            high: The upper bound, or None for no upper bound.
        """
        if low is None and high is None:
            raise DefinitionError("clip(None, None) has no effect", "Pass at least one bound.")
        if low is None:
            return when(self > high).then(high).otherwise(self)
        if high is None:
            return when(self < low).then(low).otherwise(self)
        return _call("clip", self, low, high)

    def lower(self) -> Expr:
        """Converts a string to lowercase, using Unicode rules."""
        return _call("lower", self)

    def upper(self) -> Expr:
        """Converts a string to uppercase, using Unicode rules."""
        return _call("upper", self)

    def length(self) -> Expr:
        """Returns the length of a string (in code points) or a list."""
        return _call("length", self)

    def contains(self, text: str) -> Expr:
        """Tests whether a string contains the substring ``text``."""
        return Call("contains", (to_expr(self),), (_validate_string(text),))

    def starts_with(self, text: str) -> Expr:
        """Tests whether a string starts with ``text``."""
        return Call("starts_with", (to_expr(self),), (_validate_string(text),))

    def ends_with(self, text: str) -> Expr:
        """Tests whether a string ends with ``text``."""
        return Call("ends_with", (to_expr(self),), (_validate_string(text),))

    def strip(self) -> Expr:
        """Removes leading and trailing whitespace from a string."""
        return _call("strip", self)

    def substring(self, start: int, count: int) -> Expr:
        """Extracts ``count`` code points from a string, starting at zero-based ``start``."""
        bounds = _validate_int("substring", start, 0), _validate_int("substring", count, 0)
        return Call("substring", (to_expr(self),), bounds)

    def in_zone(self, zone: str | ZoneInfo | Operand) -> Expr:
        """Sets the time zone for a calendar part, as in ``t.in_zone("Asia/Tokyo").hour()``.

        Args:
            zone: An IANA time zone name, or an expression that evaluates to one. An unknown
                constant name is rejected; an unknown computed name results in the ``error`` state.
        """
        name = to_expr(zone.key if isinstance(zone, ZoneInfo) else zone)
        if isinstance(name, Lit):
            check_zone(str(name.value))
        return Call("in_zone", (to_expr(self), name))

    def second(self) -> Expr:
        """Extracts the second (0 to 59) from a timestamp."""
        return _call("second", self)

    def hour(self) -> Expr:
        """Extracts the hour (0 to 23). Uses UTC unless ``in_zone`` sets a time zone."""
        return _call("hour", self)

    def minute(self) -> Expr:
        """Extracts the minute (0 to 59) from a timestamp."""
        return _call("minute", self)

    def weekday(self) -> Expr:
        """Extracts the weekday (Monday is 0). Uses UTC unless ``in_zone`` sets a time zone."""
        return _call("weekday", self)

    def month(self) -> Expr:
        """Extracts the month (1 to 12). Uses UTC unless ``in_zone`` sets a time zone."""
        return _call("month", self)

    def day(self) -> Expr:
        """Extracts the day of the month. Uses UTC unless ``in_zone`` sets a time zone."""
        return _call("day", self)

    def year(self) -> Expr:
        """Extracts the year. Uses UTC unless ``in_zone`` sets a time zone."""
        return _call("year", self)

    def hash_bucket(self, buckets: int) -> Expr:
        """Hashes a string or integer to a stable bucket in ``[0, buckets)``, using CRC-32."""
        return Call("hash_bucket", (to_expr(self),), (_validate_int("hash_bucket", buckets, 1),))


class Expr(Operand):
    """A lazy expression in the feature language, such as ``col("price") * col("quantity")``."""

    __slots__ = ()
    _noun = "an expression"

    def _as_expr(self) -> Expr:
        return self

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
    """

    value: Scalar
    dtype: DType | None
    is_new: bool = field(default=False, init=False, compare=False, repr=False)


@dataclass(frozen=True, slots=True, eq=False)
class DurationLit(Lit):
    """A duration constant. ``unit`` is the size of its unit in µs.

    ``unit`` is 0 for a constant such as ``100 / hours(1)``, which is not a duration.
    """

    unit: int = 1


@dataclass(frozen=True, slots=True, eq=False)
class QueryTime(Expr):
    """An expression node for the query timestamp. See ``query_time()``."""


@dataclass(frozen=True, slots=True, eq=False)
class Call(Expr):
    """An operation on expressions, with constant parameters."""

    op: str
    args: tuple[Expr, ...]
    params: tuple[Scalar, ...] = ()


@dataclass(frozen=True, slots=True, eq=False)
class Aggregated(Expr):
    """An unnamed aggregation inside an expression. Views replace it with a reference."""

    aggregation: Aggregation


def col(name: str) -> Expr:
    """Refers to a source column or a request field by name, as in ``col("amount")``."""
    return Col(_validate_name("col", name))


def ref(name: str) -> Expr:
    """Refers to a ``feature`` of the same view or, in a request view, to ``view:feature``."""
    return Ref(_validate_name("ref", name))


def _validate_name(kind: str, name: Any) -> str:
    if isinstance(name, str) and name:
        return name
    raise DefinitionError(f"{kind}({name!r}) requires a name", f"For example: {kind}('some_name').")


def query_time() -> Expr:
    """Returns the query timestamp: the request time online, or the spine row's time offline."""
    return QueryTime()


def lit(value: Any) -> Lit:
    """Creates a literal expression. Raises DefinitionError for unsupported values."""
    if isinstance(value, DurationPower):
        return DurationLit(float(value), "float", unit=0)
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
    if isinstance(value, str):
        return Lit(_validate_string(value), "str")
    if isinstance(value, (bool, float)) or (isinstance(value, int) and fits_int64(value)):
        constant = Lit(value, dtype_of(type(value)))
        object.__setattr__(constant, "is_new", True)
        return constant
    reject_incomplete_when(value)
    raise DefinitionError(
        f"{value!r} is not supported as a constant in feature expressions",
        "Use a bool, int (64 bits), float, str, datetime (with a time zone), duration or None.",
    )


def fits_int64(value: int) -> bool:
    """Checks whether an integer is within the signed 64-bit range."""
    return -(2**63) <= value < 2**63


def to_epoch_micros(timestamp: datetime) -> int:
    """Converts a datetime to epoch microseconds. Raises BadInput if it is naive."""
    if timestamp.tzinfo is None:
        raise BadInput("naive timestamps are not supported", "Add a time zone, as in tzinfo=UTC.")
    return (timestamp - _EPOCH) // timedelta(microseconds=1)


def is_utf8_encodable(text: str) -> bool:
    """Checks whether a string can be encoded as UTF-8, i.e. contains no lone surrogates."""
    return not any("\ud800" <= char <= "\udfff" for char in text)


def _validate_string(value: Any) -> str:
    if isinstance(value, str) and is_utf8_encodable(value):
        return str.__str__(value)  # str() of an enum member may return its name
    raise DefinitionError(f"{value!r} is not valid Unicode", "Use a str without lone surrogates.")


def _validate_int(operation: str, value: Any, minimum: int) -> int:
    if type(value) is int and value >= minimum and fits_int64(value):
        return value
    raise DefinitionError(f"{operation}() does not accept {value!r}", f"Use an int >= {minimum}.")


def to_expr(value: Any) -> Expr:
    """Converts a constant or an aggregation to an expression, unless it already is one."""
    return value._as_expr() if isinstance(value, Operand) else lit(value)


def _reject_none(other: object) -> object:
    if other is None:
        raise DefinitionError(
            "a comparison with None is always null", "Use is_null() or is_not_null()."
        )
    return other


def _call(op: str, *args: Any) -> Expr:
    return Call(op, tuple(to_expr(arg) for arg in args))


def geo_distance(lat1: Any, lon1: Any, lat2: Any, lon2: Any) -> Expr:
    """The great-circle distance in km between two points in degrees (haversine, R = 6371.0088)."""
    return _call("geo_distance", lat1, lon1, lat2, lon2)


def dot(a: Any, b: Any) -> Expr:
    """Computes the dot product of two numeric lists, or null if their lengths differ."""
    return _call("dot", a, b)


def cosine(a: Any, b: Any) -> Expr:
    """Computes the cosine similarity of two numeric lists, in [-1, 1].

    The result is null if the lengths differ or either list is a zero vector.
    """
    return _call("cosine", a, b)


class _WhenBuilder(SuggestsMethods):
    """Base class for a ``when`` chain that is still missing its ``otherwise``."""

    __slots__ = ()
    _noun = "an incomplete when()"

    def _hints(self) -> Mapping[str, str]:
        return dict.fromkeys((*dir(Expr), "when", "then", "otherwise"), _INCOMPLETE_WHEN_ERROR[1])

    __add__ = __radd__ = __sub__ = __rsub__ = __mul__ = __rmul__ = raising_method(
        *_INCOMPLETE_WHEN_ERROR
    )
    __truediv__ = __rtruediv__ = __floordiv__ = __mod__ = __neg__ = raising_method(
        *_INCOMPLETE_WHEN_ERROR
    )
    __lt__ = __le__ = __gt__ = __ge__ = __and__ = __or__ = __invert__ = raising_method(
        *_INCOMPLETE_WHEN_ERROR
    )
    __rfloordiv__ = __rmod__ = __rand__ = __ror__ = __abs__ = raising_method(
        *_INCOMPLETE_WHEN_ERROR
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

    def then(self, value: Any) -> Then:
        """Sets the value to return when the condition is true."""
        return Then(self.condition, to_expr(value), self.previous)


@dataclass(frozen=True, slots=True, eq=False)
class Then(_WhenBuilder):
    """The result of ``when(…).then(…)``, to be followed by ``when()`` or ``otherwise()``."""

    condition: Expr
    value: Expr
    previous: Then | None = None

    def when(self, condition: Operand) -> When:
        """Adds a case that applies if no earlier condition is true."""
        return When(to_expr(condition), self)

    def otherwise(self, value: Any) -> Expr:
        """Completes the expression with the value to return when no condition is true."""
        conditional_expr = Call("if", (self.condition, self.value, to_expr(value)))
        return (
            conditional_expr if self.previous is None else self.previous.otherwise(conditional_expr)
        )


@overload
def when(condition: Operand) -> When: ...
@overload
def when(condition: Operand, then: Any, otherwise: Any) -> Expr: ...
def when(condition: Operand, then: Any = _MISSING, otherwise: Any = _MISSING) -> When | Expr:
    """Builds a conditional expression: ``when(c).then(x).otherwise(y)`` or ``when(c, x, y)``.

    Args:
        condition: A bool expression. Null counts as false.
        then: The value if the condition is true.
        otherwise: The value if the condition is false or null.
    """
    builder = When(to_expr(condition))
    if then is _MISSING and otherwise is _MISSING:
        return builder
    if then is _MISSING or otherwise is _MISSING:
        raise DefinitionError(
            "when() requires both then= and otherwise=, or neither",
            "Use when(condition, then, otherwise).",
        )
    return builder.then(then).otherwise(otherwise)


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
