"""Functions of numbers.

Transcendental functions have no column implementation, because NumPy's vectorized ones differ from
those of ``math`` in the last bit.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import numpy as np

from tondo.features.errors import DefinitionError
from tondo.features.language.columns import (
    Array,
    Result,
)
from tondo.features.language.functions.building import (
    call,
    nodes,
    require_choice,
    require_int,
)
from tondo.features.language.functions.registry import (
    NUMBERS,
    OVERFLOW,
    Overload,
    Unit,
    define,
)
from tondo.features.values.integers import INT_MIN, check_int64

if TYPE_CHECKING:
    from tondo.features.language.expressions import Call, Expr

EARTH_RADIUS_KM = 6371.0088
_WHOLE_FLOATS = 2.0**52
"""From this size on, a float has no fraction."""


def _from_math(function: Callable[[float], float]) -> Overload:
    """Wraps a function of ``math`` to give null outside its domain, and infinity on overflow."""

    def row(value: float) -> float | None:
        try:
            return function(value)
        except ValueError:
            return None
        except OverflowError:
            return math.inf

    return Overload("float -> float", row)


def _to_whole(function: Callable[[float], int]) -> Callable[[float], float]:
    return lambda value: math.copysign(function(value), value) if math.isfinite(value) else value


def _round_int(value: int, decimals: int, is_half_even: bool) -> int:
    if decimals < 0 and not is_half_even and 2 * (value % 10**-decimals) == 10**-decimals:
        value += 1 if value > 0 else -1
    return check_int64(round(value, decimals))


def _round_float(value: float, decimals: int, is_half_even: bool) -> float:
    factor = float(10 ** abs(decimals))
    scaled = abs(value * factor if decimals >= 0 else value / factor)
    if not scaled < _WHOLE_FLOATS:
        return value
    whole = round(scaled) if is_half_even or scaled % 1 != 0.5 else scaled + 0.5
    return math.copysign(whole / factor if decimals >= 0 else whole * factor, value)


def _round_floats(values: Array, decimals: int, is_half_even: bool) -> Array:
    factor = float(10 ** abs(decimals))
    scaled = np.abs(values * factor if decimals >= 0 else values / factor)
    whole = np.rint(scaled if is_half_even else np.where(scaled % 1 == 0.5, scaled + 0.5, scaled))
    rounded = np.copysign(whole / factor if decimals >= 0 else whole * factor, values)
    return np.where(scaled < _WHOLE_FLOATS, rounded, values)


def _check_bounds(clip: Call) -> None:
    low, high = (arg.value if isinstance(arg, nodes.Lit) else None for arg in clip.args[1:])
    if isinstance(low, int | float) and isinstance(high, int | float) and low > high:
        raise DefinitionError(
            f"clip({low!r}, {high!r}): the lower bound exceeds the upper bound", "Swap the bounds."
        )


class NumberMethods:
    """The methods of numeric expressions."""

    __slots__ = ()

    @define(
        Overload(
            "int -> int",
            lambda a: check_int64(abs(a)),
            lambda a: Result(np.abs(a), errors=a == INT_MIN),
            fails=OVERFLOW,
        ),
        Overload("float -> float", operator.abs, np.abs),
        unit=Unit.KEEP,
        examples={"(x - n).abs()": 4.5},
    )
    def abs(self) -> Expr:
        """Returns the absolute value."""
        return call("abs", self)

    @define(
        Overload("int -> int", lambda a: (a > 0) - (a < 0), np.sign),
        Overload(
            "float -> float",
            lambda a: float((a > 0) - (a < 0)) if a == a else a,
            lambda a: np.sign(a) + 0.0,
        ),
        unit=Unit.COUNT,
        examples={"(-n).sign()": -1},
    )
    def sign(self) -> Expr:
        """Returns -1, 0 or 1 for a negative number, zero or a positive number."""
        return call("sign", self)

    @define(
        Overload("float -> float", _to_whole(math.floor), np.floor),
        unit=Unit.KEEP,
        examples={"x.floor()": 2.0},
    )
    def floor(self) -> Expr:
        """Rounds down to the nearest integer. The result is a float."""
        return call("floor", self)

    @define(
        Overload("float -> float", _to_whole(math.ceil), np.ceil),
        unit=Unit.KEEP,
        examples={"x.ceil()": 3.0},
    )
    def ceil(self) -> Expr:
        """Rounds up to the nearest integer. The result is a float."""
        return call("ceil", self)

    @define(
        Overload(
            "int -> int", _round_int, fails=lambda node: OVERFLOW if node.params[0] < 0 else ""
        ),
        Overload("float -> float", _round_float, _round_floats),
        unit=Unit.KEEP,
        examples={
            "(n / 3).round(2)": 2.33,
            "x.round()": 2.0,
            "x.round(mode='half_away_from_zero')": 3.0,
            "n.round(-1)": 10,
        },
    )
    def round(self, decimals: int = 0, mode: str = "half_to_even") -> Expr:
        """Rounds to a number of ``decimals``, as NumPy and Polars do. ``mode`` decides ties."""
        mode = require_choice("round", mode, "half_to_even", "half_away_from_zero")
        return call(
            "round", self, params=(require_int("round", decimals, -22, 22), mode == "half_to_even")
        )

    __abs__, __floor__, __ceil__, __round__ = abs, floor, ceil, round  # noqa: A003

    @define(
        Overload(
            "T, T, T -> T",
            lambda a, low, high: low if a < low else high if a > high else a,
            lambda a, low, high: np.where(a < low, low, np.where(a > high, high, a)),
            (*NUMBERS, "time"),
        ),
        unit=Unit.SHARE,
        check=_check_bounds,
        hint="Use numbers or timestamps.",
        examples={"n.clip(0, 5)": 5},
    )
    def clip(self, low: Any = None, high: Any = None) -> Expr:
        """Clamps the value to ``[low, high]``. NaN is unchanged.

        Args:
            low: The lower bound, or None for no lower bound.
            high: The upper bound, or None for no upper bound.
        """
        if low is None and high is None:
            raise DefinitionError("clip(None, None) has no effect", "Pass at least one bound.")
        if low is None:
            return call("if", call("gt", self, high), high, self)
        if high is None:
            return call("if", call("lt", self, low), low, self)
        return call("clip", self, low, high)

    @define(
        Overload(
            "float -> float",
            lambda a: None if a < 0 else math.sqrt(a),
            lambda a: Result(np.sqrt(a), a < 0),
        ),
        unit=Unit.ROOT,
        examples={"(n + 2).sqrt()": 3.0},
    )
    def sqrt(self) -> Expr:
        """Returns the square root, or null for negative values."""
        return call("sqrt", self)

    @define(_from_math(math.log), unit=Unit.PLAIN, examples={"x.log()": 0.9163, "n.log(49)": 0.5})
    def log(self, base: Any = None) -> Expr:
        """Returns the logarithm, or null for zero and negative values. ``base`` defaults to e."""
        if base is None:
            return call("log", self)
        if isinstance(base, int | float):
            if not base > 0 or base == 1:
                raise DefinitionError(
                    f"log() does not accept the base {base!r}",
                    "Use a positive number other than 1.",
                )
            if base in (2, 10):  # a quotient would not be exact for powers of the base
                return call(f"log{base:.0f}", self)
        return call("log", self) / call("log", base)

    @define(_from_math(math.log2), unit=Unit.PLAIN, examples={"x.log2()": 1.3219})
    def log2(self) -> Expr:
        """Returns the base-2 logarithm, or null for zero and negative values."""
        return call("log2", self)

    @define(_from_math(math.log10), unit=Unit.PLAIN, examples={"x.log10()": 0.3979})
    def log10(self) -> Expr:
        """Returns the base-10 logarithm, or null for zero and negative values."""
        return call("log10", self)

    @define(_from_math(math.log1p), unit=Unit.PLAIN, examples={"x.log1p()": 1.2528})
    def log1p(self) -> Expr:
        """Returns ``log(1 + x)``, accurately for small values, or null for -1 and below."""
        return call("log1p", self)

    @define(_from_math(math.exp), unit=Unit.PLAIN, examples={"x.exp()": 12.1825})
    def exp(self) -> Expr:
        """Returns e to the power of the value."""
        return call("exp", self)

    @define(_from_math(math.expm1), unit=Unit.PLAIN, examples={"x.expm1()": 11.1825})
    def expm1(self) -> Expr:
        """Returns ``exp(x) - 1``, the inverse of ``log1p``."""
        return call("expm1", self)

    @define(_from_math(math.sin), unit=Unit.PLAIN, examples={"x.sin()": 0.5985})
    def sin(self) -> Expr:
        """Returns the sine of an angle in radians."""
        return call("sin", self)

    @define(_from_math(math.cos), unit=Unit.PLAIN, examples={"x.cos()": -0.8011})
    def cos(self) -> Expr:
        """Returns the cosine of an angle in radians."""
        return call("cos", self)

    @define(_from_math(math.tan), unit=Unit.PLAIN, examples={"x.tan()": -0.747})
    def tan(self) -> Expr:
        """Returns the tangent of an angle in radians."""
        return call("tan", self)

    @define(_from_math(math.asin), unit=Unit.PLAIN, examples={"(1 / x).arcsin()": 0.4115})
    def arcsin(self) -> Expr:
        """Returns the inverse sine in radians, or null outside [-1, 1]."""
        return call("arcsin", self)

    @define(_from_math(math.acos), unit=Unit.PLAIN, examples={"(1 / x).arccos()": 1.1593})
    def arccos(self) -> Expr:
        """Returns the inverse cosine in radians, or null outside [-1, 1]."""
        return call("arccos", self)

    @define(_from_math(math.atan), unit=Unit.PLAIN, examples={"x.arctan()": 1.1903})
    def arctan(self) -> Expr:
        """Returns the inverse tangent in radians."""
        return call("arctan", self)

    @define(_from_math(math.tanh), unit=Unit.PLAIN, examples={"x.tanh()": 0.9866})
    def tanh(self) -> Expr:
        """Returns the hyperbolic tangent."""
        return call("tanh", self)

    @define(examples={"lit(180).radians()": 3.1416})
    def radians(self) -> Expr:
        """Converts an angle from degrees to radians."""
        return call("mul", self, math.pi / 180)

    @define(examples={"x.degrees()": 143.2394})
    def degrees(self) -> Expr:
        """Converts an angle from radians to degrees."""
        return call("mul", self, 180 / math.pi)


@define(
    Overload("float, float -> float", math.atan2),
    unit=Unit.COMPARE,
    examples={"atan2(x, -x).degrees()": 135.0},
)
def atan2(y: Any, x: Any) -> Expr:
    """Returns the angle of the point (``x``, ``y``) in radians, from -π to π."""
    return call("atan2", y, x)


def _haversine(lat1: float, lon1: float, lat2: float, lon2: float) -> float:
    if not all(map(math.isfinite, (lat1, lat2, lon2 - lon1))):
        return math.nan
    phi1, phi2 = math.radians(lat1), math.radians(lat2)
    half_dphi, half_dlambda = (phi2 - phi1) / 2, math.radians(lon2 - lon1) / 2
    a = math.sin(half_dphi) ** 2 + math.cos(phi1) * math.cos(phi2) * math.sin(half_dlambda) ** 2
    return 2 * EARTH_RADIUS_KM * math.asin(min(1.0, math.sqrt(a))) if a > 0 else 0.0


@define(
    Overload("float, float, float, float -> float", _haversine),
    examples={"geo_distance(0, 0, 0, x)": 277.9877},
)
def geo_distance(lat1: Any, lon1: Any, lat2: Any, lon2: Any) -> Expr:
    """The great-circle distance in km between two points in degrees (haversine, R = 6371.0088)."""
    return call("geo_distance", lat1, lon1, lat2, lon2)
