"""Durations in microseconds that preserve their unit through arithmetic."""

from __future__ import annotations

import math
import operator
import re
from collections.abc import Callable
from datetime import date, timedelta
from functools import cache
from numbers import Integral, Real
from typing import TYPE_CHECKING, Any

from tondo.features.errors import BadInput, DefinitionError

MILLISECOND = 1_000
SECOND = 1_000_000
MINUTE = 60 * SECOND
HOUR = 60 * MINUTE
DAY = 24 * HOUR
FOREVER = 1 << 63
CALENDAR_SPAN = 3_652_059 * DAY
"""The maximum duration, which spans the years 1 to 9999."""
_MIN_TIMESTAMP = 10**14
"""A number at least this large (1973 in µs) is treated as a timestamp in sums."""
_LENGTH_PATTERN = re.compile(r"([0-9]{1,18})\s*(ms|s|m|min|h|d)")
_DURATION_HINT = "Use a duration such as 7d, 6h, 30min, 90s or 250ms."
_UNITS = {"ms": MILLISECOND, "s": SECOND, "m": MINUTE, "min": MINUTE, "h": HOUR, "d": DAY}

_Operation = Callable[[Any, Any], Any]


def to_plain_number(number: Any) -> Any:
    """Converts a duration to a plain ``int`` or ``float``; returns other values unchanged."""
    if isinstance(number, Duration):
        return int(number)
    if isinstance(number, DurationPower):
        return number.exact
    return float(number) if isinstance(number, ScaledDuration) else number


def remove_float_noise(value: Any) -> Any:
    """Removes floating-point error, so that ``hours(1) * 1.1`` equals ``minutes(66)``."""
    if isinstance(value, float) and is_multiple(abs(value), 1):
        return float(round(value))
    return value


def _with_unit(number: Any, unit: int = 1) -> Any:
    if isinstance(number, Integral):  # days(7) // 1000 is a number of milliseconds
        return Duration(int(number)) if unit == 1 else number
    return ScaledDuration(number, unit) if isinstance(number, Real) else number


def _get_unit(number: Any) -> int:
    return number.unit if isinstance(number, ScaledDuration) else 1


def _sum(operation: _Operation, a: Any, b: Any) -> Any:
    """Applies ``+``, ``-`` or ``%``, preserving the unit."""
    result = operation(to_plain_number(a), to_plain_number(b))
    has_timestamp = any(
        not is_duration(operand) and operand >= _MIN_TIMESTAMP for operand in (a, b)
    )
    return result if has_timestamp else _with_unit(result, max(_get_unit(a), _get_unit(b)))


def _multiply(operation: _Operation, a: Any, b: Any) -> Any:
    result = operation(to_plain_number(a), to_plain_number(b))
    length, factor = (a, b) if is_duration(a) else (b, a)
    if is_duration(factor):
        return _apply_to_powers(operation, a, b)
    return _with_scaled_unit(result, length, 1 / float(factor) if factor else 1)


def _divide(operation: _Operation, a: Any, b: Any) -> Any:
    result = operation(to_plain_number(a), to_plain_number(b))
    if operation is operator.truediv and not is_duration(a) and 0 < abs(a) < SECOND:
        return _apply_to_powers(operation, a, b)  # a larger number may be a length or a time in µs
    return result if is_duration(b) else _with_scaled_unit(result, a, float(b))


def _get_power(number: Any) -> float:
    """Returns the exponent of time in a number's unit, or NaN if the unit is unclear."""
    if isinstance(number, DurationPower):
        return number.power
    return float(is_duration(number)) if _get_unit(number) == 1 else math.nan


def _apply_to_powers(operation: _Operation, a: Any, b: Any) -> Any:
    """Applies an operator whose operand or result is a power of a duration."""
    result = _apply_without_unit(operation, a, b)
    left, right = _get_power(a), _get_power(b)
    if operation is operator.pow:
        power = math.nan if right else left * float(b)
    elif operation in (operator.add, operator.sub, operator.mod):
        power = (left or right) if left == right or not (a and b) else math.nan
    else:
        sign = 1 if operation is operator.mul else -1
        power = left + sign * right
        factor = float(a or 1) if not left else float(b or 1) ** sign if not right else 1
        if is_multiple(factor if power < 0 else 1 / (factor or 1), SECOND):
            return result  # a manual conversion, as in hours(1) ** 2 / 1e12
    if not power or not isinstance(result, Real):
        return result
    return _with_unit(result) if math.isclose(power, 1) else DurationPower(result, power)


def _divmod(_: _Operation, a: Any, b: Any) -> Any:
    return a // b, a % b


def _with_scaled_unit(result: Any, length: Any, divisor: float) -> Any:
    """Wraps a scaled value as a duration, except for a conversion to seconds (``/ 1e6``)."""
    unit = _get_unit(length) * divisor
    if is_multiple(unit, SECOND):
        return result
    return _with_unit(result, MILLISECOND if math.isclose(unit, MILLISECOND) else _get_unit(length))


def is_multiple(number: float, divisor: float) -> bool:
    """Whether ``number`` is a positive multiple of ``divisor``, ignoring rounding errors."""
    ratio = number / divisor
    return 0.5 < ratio < math.inf and math.isclose(ratio, round(ratio), rel_tol=1e-13)


def _operator_methods(rule: Callable[..., Any], operation: _Operation) -> tuple[Any, Any]:
    """Returns the normal and the reflected method for an operator."""

    def apply(a: Any, b: Any, other: Any) -> Any:
        is_time = isinstance(other, date | timedelta) or _numpy_kind(other) in ("m", "M")
        has_power = isinstance(a, DurationPower) or isinstance(b, DurationPower)
        if is_time and (has_power or operation is operator.mul) and is_duration(as_duration(other)):
            return operation(as_duration(a), as_duration(b))
        if is_time and operation not in (operator.mul, operator.pow):
            return operation(*(_as_operand(operand, other) for operand in (a, b)))
        if getattr(other, "shape", None) == () and other.dtype.kind not in "iuf":
            return _apply_without_unit(operation, a, b)
        if has_power and rule in (_sum, _multiply, _divide):
            return _apply_to_powers(operation, a, b) if isinstance(other, Real) else NotImplemented
        return rule(operation, a, b) if isinstance(other, Real) else NotImplemented

    return lambda a, b: apply(a, b, b), lambda b, a: apply(a, b, a)


def _as_operand(value: Any, other: Any) -> Any:
    """Converts an operand to a type that is compatible with ``other``, a time or timedelta."""
    if value is other:
        length = as_duration(value)
        return value if _numpy_kind(value) else length
    if _numpy_kind(other):
        import numpy as np

        return np.timedelta64(round(to_plain_number(value)), "us")
    return timedelta(microseconds=to_plain_number(value)) if isinstance(other, date) else value


def _apply_without_unit(operation: _Operation, a: Any, b: Any) -> Any:
    return operation(to_plain_number(a), to_plain_number(b))


class _Arithmetic:
    """A mixin with numeric operators that preserve the duration's unit."""

    __slots__ = ()
    __array_priority__ = -1.0  # above NumPy's scalars, which would drop the unit; below its arrays

    __add__, __radd__ = _operator_methods(_sum, operator.add)
    __sub__, __rsub__ = _operator_methods(_sum, operator.sub)
    __mod__, __rmod__ = _operator_methods(_sum, operator.mod)
    __mul__, __rmul__ = _operator_methods(_multiply, operator.mul)
    __truediv__, __rtruediv__ = _operator_methods(_divide, operator.truediv)
    __floordiv__, __rfloordiv__ = _operator_methods(_divide, operator.floordiv)
    # NumPy's scalars also defer these operators to the duration, and `int` cannot handle them.
    __lt__, __gt__ = _operator_methods(_apply_without_unit, operator.lt)
    __le__, __ge__ = _operator_methods(_apply_without_unit, operator.le)
    __eq__, __ne__ = (
        _operator_methods(_apply_without_unit, operator.eq)[0],
        _operator_methods(_apply_without_unit, operator.ne)[0],
    )
    __divmod__, __rdivmod__ = _operator_methods(_divmod, divmod)

    def __hash__(self) -> int:
        return hash(to_plain_number(self))

    __pow__ = _operator_methods(_apply_to_powers, operator.pow)[0]

    def _with_value(self, number: Any) -> Any:
        return _with_unit(number, _get_unit(self))

    def __pos__(self) -> Any:
        return self

    def __neg__(self) -> Any:
        return self._with_value(-to_plain_number(self))

    def __abs__(self) -> Any:
        return self._with_value(abs(to_plain_number(self)))

    def __floor__(self) -> Any:
        return self._with_value(math.floor(to_plain_number(self)))

    def __ceil__(self) -> Any:
        return self._with_value(math.ceil(to_plain_number(self)))

    def __trunc__(self) -> Any:
        return self._with_value(math.trunc(to_plain_number(self)))

    def __round__(self, digits: Any = None) -> Any:
        return self._with_value(round(to_plain_number(self), digits))

    if not TYPE_CHECKING:  # type checkers would accept every attribute

        def __getattr__(self, name):
            unit = name.removeprefix("total_")
            if unit not in ("days", "hours", "minutes", "seconds", "milliseconds"):
                raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")
            raise _UnknownPart(f"a duration has no attribute {name!r}", f"Divide it by {unit}(1).")


class _UnknownPart(DefinitionError, AttributeError):
    """Raised for an attribute of ``timedelta``, in a way that keeps ``hasattr`` working."""


class Duration(_Arithmetic, int):
    """A duration, such as ``days(7)``, stored as an ``int`` of microseconds.

    Expressions convert a duration to the other operand's unit, so ``query_time() - ref("last") <
    days(7)`` works as expected. Adding or scaling durations returns a duration, and dividing two
    durations returns a plain number. Put a float factor on the right, as in ``days(1) * 1.5``;
    otherwise Python drops the unit.
    """

    __slots__ = ()

    def total_seconds(self) -> float:
        """Returns the duration in seconds, like ``timedelta.total_seconds()``."""
        return int(self) / SECOND


class ScaledDuration(_Arithmetic, float):
    """A duration in ``float`` microseconds, produced by division or by a float factor.

    ``unit`` is 1,000 after a division by 1,000, which may have been a conversion to milliseconds.
    """

    unit: int

    def __new__(cls, value: Any, unit: int = 1) -> ScaledDuration:
        """Creates a duration of ``value`` microseconds."""
        self = float.__new__(cls, value)
        self.unit = unit
        return self


class DurationPower(_Arithmetic, float):
    """A power of a duration, such as ``100 / hours(1)`` or ``minutes(30) ** 2``, based on µs.

    It is a ``float`` so that a float on the left keeps the unit. ``exact`` is the plain number,
    which may be an ``int``. ``power`` is the exponent of time, or NaN if that is unclear.
    """

    exact: Any
    power: float

    def __new__(cls, value: Any, power: float = math.nan) -> DurationPower:
        """Creates a value in microseconds raised to ``power``."""
        self = float.__new__(cls, value)
        self.exact = int(value) if isinstance(value, Integral) else float(value)
        self.power = power
        return self

    def __int__(self) -> int:
        return int(self.exact)

    def _with_value(self, number: Any) -> Any:
        is_count = self.power < 0 and isinstance(number, int)  # as in ceil(elapsed_us / hours(1))
        return number if is_count else DurationPower(number, self.power)


def is_duration(value: Any) -> bool:
    """Returns whether a value is a duration, such as ``days(1)`` or ``hours(3) / 2``."""
    return isinstance(value, (Duration, ScaledDuration))


def from_timedelta(length: timedelta) -> Duration:
    """Converts a ``timedelta`` to a duration."""
    return Duration(length // timedelta(microseconds=1))


def as_duration(value: Any) -> Any:
    """Converts a Python, pandas or NumPy timedelta to a duration; other values pass through.

    Raises DefinitionError for a timedelta without a fixed length, such as a month or NaT.
    """
    if _numpy_kind(value) != "m":
        return from_timedelta(value) if isinstance(value, timedelta) else value
    if value.dtype.name.endswith(("Y]", "M]", "64")) or value.item() is None:
        raise DefinitionError(
            f"{value!r} has no fixed length", "Use a duration such as hours(3) or days(30)."
        )
    return Duration(int(value.astype("timedelta64[us]").astype("int64")))


def milliseconds(count: int) -> Duration:
    """Returns a duration of ``count`` milliseconds."""
    return _length("milliseconds", count, MILLISECOND)


def seconds(count: int) -> Duration:
    """Returns a duration of ``count`` seconds."""
    return _length("seconds", count, SECOND)


def minutes(count: int) -> Duration:
    """Returns a duration of ``count`` minutes."""
    return _length("minutes", count, MINUTE)


def hours(count: int) -> Duration:
    """Returns a duration of ``count`` hours."""
    return _length("hours", count, HOUR)


def days(count: int) -> Duration:
    """Returns a duration of ``count`` days of 24 hours each."""
    return _length("days", count, DAY)


def _length(unit: str, count: Any, size: int) -> Duration:
    if is_duration(as_duration(count)):
        raise DefinitionError(
            f"{unit}() expects a number of {unit}, got a duration", "Use the duration directly."
        )
    if isinstance(count, float) and count.is_integer():  # as total_seconds() gives
        count = int(count)
    if isinstance(count, bool) or not isinstance(count, Integral):
        raise DefinitionError(
            f"{unit}({count!r}) is not a whole number of {unit}",
            "Pass an int, using a smaller unit if necessary. For a column, write "
            f"col('n') * {unit}(1).",
        )
    _register_with_yaml()
    return Duration(int(count) * size)


def _numpy_kind(value: Any) -> str:
    """Returns a NumPy scalar's ``dtype.kind``, or "" for any other value."""
    return str(value.dtype.kind) if getattr(value, "shape", None) == () else ""


@cache
def _register_with_yaml() -> None:
    """Registers durations with PyYAML, which cannot serialize numeric subclasses by default."""
    import yaml

    for dumper in (yaml.representer.SafeRepresenter, yaml.SafeDumper, yaml.Dumper):
        for kind in (Duration, ScaledDuration, DurationPower):
            dumper.add_representer(
                kind, lambda representer, value: representer.represent_data(to_plain_number(value))
            )


def parse_length(text: str) -> int | None:
    """Parses a duration such as ``7d`` into µs. Returns None for any other text."""
    match = _LENGTH_PATTERN.fullmatch(text.strip())
    return int(match[1]) * _UNITS[match[2]] if match else None


def duration(us: int) -> str:
    """Formats a duration in its largest whole unit, such as ``90min``."""
    us = to_plain_number(us)
    for unit, size in {"d": DAY, "h": HOUR, "min": MINUTE, "s": SECOND, "ms": MILLISECOND}.items():
        if us % size == 0:
            return f"{us // size}{unit}"
    return f"{us}µs"


def parse_duration(text: str) -> int:
    """Parses a duration such as ``7d`` into µs. Raises BadInput if invalid or zero."""
    micros = parse_duration_or_zero(text)
    if not micros:
        raise BadInput(f"invalid duration {text!r}: must be greater than zero", _DURATION_HINT)
    return micros


def parse_duration_or_zero(text: str) -> int:
    """Parses a duration such as ``7d`` into µs, allowing zero (``0s``)."""
    if (micros := parse_length(text)) is None:
        raise BadInput(f"invalid duration {text!r}", _DURATION_HINT)
    if micros > CALENDAR_SPAN:
        raise BadInput(f"invalid duration {text!r}: must not exceed 10,000 years", _DURATION_HINT)
    return micros
