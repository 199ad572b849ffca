"""Arithmetic operators."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import numpy as np

from tondo.features.language.columns import (
    Array,
    Mask,
    Result,
    pc,
)
from tondo.features.language.functions.building import (
    call,
)
from tondo.features.language.functions.registry import (
    OVERFLOW,
    Overload,
    Unit,
    define,
)
from tondo.features.values.integers import INT_MIN, check_int64

if TYPE_CHECKING:
    from tondo.features.language.expressions import Expr

_HINT = "Use numbers (+ also accepts strings, and - also accepts two timestamps)."


def _add_ints(a: Array, b: Array) -> Result:
    total = a + b
    return Result(total, errors=((a ^ total) & (b ^ total)) < 0)


def _subtract_ints(a: Array, b: Array) -> Result:
    difference = a - b
    return Result(difference, errors=((a ^ b) & (a ^ difference)) < 0)


def _subtract_times(a: Array, b: Array) -> Result:
    difference = _subtract_ints(a, b)
    return Result(difference.values / 1e6, errors=difference.errors)


def _multiply_ints(a: Array, b: Array) -> Result:
    product = a * b
    overflow = (b != 0) & (product // np.where(b == 0, 1, b) != a)
    return Result(
        product, errors=overflow | _is_negation_overflow(a, b) | _is_negation_overflow(b, a)
    )


def _is_negation_overflow(a: Array, b: Array) -> Mask:
    return np.asarray((a == INT_MIN) & (b == -1))


def _power(base: float, exponent: float) -> float | None:
    if exponent == 2:
        return base * base
    try:
        return math.pow(base, exponent)
    except ValueError:
        return None
    except OverflowError:
        return -math.inf if base < 0 and exponent % 2 == 1 else math.inf


def reflected(op: str) -> Callable[[Any, Any], Expr]:
    """Creates a reflected operator method, such as ``__rsub__`` for ``1 - col('x')``."""
    return lambda self, other: call(op, other, self)


class ArithmeticMethods:
    """The arithmetic operators of expressions."""

    __slots__ = ()

    @define(
        Overload("int, int -> int", lambda a, b: check_int64(a + b), _add_ints, fails=OVERFLOW),
        Overload("float, float -> float", operator.add, np.add),
        Overload(
            "str, str -> str", operator.add, lambda a, b: pc.binary_join_element_wise(a, b, "")
        ),
        symbol="+",
        unit=Unit.SHARE,
        hint=_HINT,
        examples={"n + 1": 8, "t + days(7)": "2024-03-17T14:30:15Z"},
    )
    def __add__(self, other: Any) -> Expr:
        """Adds numbers, concatenates strings, or adds a duration to a time."""
        return call("add", self, other)

    @define(
        Overload(
            "int, int -> int", lambda a, b: check_int64(a - b), _subtract_ints, fails=OVERFLOW
        ),
        Overload("float, float -> float", operator.sub, np.subtract),
        Overload(
            "time, time -> float",
            lambda a, b: check_int64(a - b) / 1e6,
            _subtract_times,
            fails=OVERFLOW,
        ),
        symbol="-",
        unit=Unit.SHARE,
        hint=_HINT,
        examples={"n - x": 4.5},
    )
    def __sub__(self, other: Any) -> Expr:
        """Subtracts. The difference of two times is in seconds."""
        return call("sub", self, other)

    @define(
        Overload(
            "int, int -> int", lambda a, b: check_int64(a * b), _multiply_ints, fails=OVERFLOW
        ),
        Overload("float, float -> float", operator.mul, np.multiply),
        symbol="*",
        unit=Unit.PRODUCT,
        hint=_HINT,
        examples={"n * x": 17.5},
    )
    def __mul__(self, other: Any) -> Expr:
        """Multiplies."""
        return call("mul", self, other)

    @define(
        Overload(
            "float, float -> float",
            lambda a, b: a / b if b else None,
            lambda a, b: Result(a / b, b == 0),
        ),
        op="div",
        symbol="/",
        unit=Unit.PRODUCT,
        hint=_HINT,
        examples={"n / 2": 3.5},
    )
    def __truediv__(self, other: Any) -> Expr:
        """Divides. Division by zero gives null."""
        return call("div", self, other)

    @define(
        Overload(
            "int, int -> int",
            lambda a, b: check_int64(a // b) if b else None,
            lambda a, b: Result(a // np.where(b == 0, 1, b), b == 0, _is_negation_overflow(a, b)),
            fails=OVERFLOW,
        ),
        Overload(
            "float, float -> float",
            lambda a, b: a // b if b else None,
            lambda a, b: Result(a // b, b == 0),
        ),
        symbol="//",
        unit=Unit.PRODUCT,
        hint=_HINT,
        examples={"n // 2": 3},
    )
    def __floordiv__(self, other: Any) -> Expr:
        """Divides and rounds down. Division by zero gives null."""
        return call("floordiv", self, other)

    @define(
        # It cannot overflow, but the layout of stored partials depends on `fails`.
        Overload(
            "int, int -> int",
            lambda a, b: a % b if b else None,
            lambda a, b: Result(a % np.where((b == 0) | (b == -1), 1, b), b == 0),
            fails=OVERFLOW,
        ),
        Overload(
            "float, float -> float",
            lambda a, b: a % b if b else None,
            lambda a, b: Result(a % b, b == 0),
        ),
        symbol="%",
        unit=Unit.SHARE,
        hint=_HINT,
        examples={"n % 2": 1},
    )
    def __mod__(self, other: Any) -> Expr:
        """Returns the remainder, with the sign of the divisor. Division by zero gives null."""
        return call("mod", self, other)

    @define(
        Overload("float, float -> float", _power, lambda a, b: Result(a * a, deferred=b != 2)),
        symbol="**",
        unit=Unit.POWER,
        examples={"x ** 2": 6.25, "2 ** n": 128.0},
    )
    def pow(self, exponent: Any) -> Expr:
        """Raises to a power. Null for a root of a negative number or a negative power of zero."""
        return call("pow", self, exponent)

    @define(
        Overload(
            "int -> int",
            lambda a: check_int64(-a),
            lambda a: Result(-a, errors=a == INT_MIN),
            fails=OVERFLOW,
        ),
        Overload("float -> float", operator.neg, np.negative),
        symbol="-",
        unit=Unit.KEEP,
        examples={"-n": -7},
    )
    def __neg__(self) -> Expr:
        """Negates a number."""
        return call("neg", self)

    __pow__, __rpow__ = pow, reflected("pow")  # noqa: A003
    __radd__, __rsub__, __rmul__ = reflected("add"), reflected("sub"), reflected("mul")
    __rtruediv__, __rfloordiv__ = reflected("div"), reflected("floordiv")
    __rmod__ = reflected("mod")
