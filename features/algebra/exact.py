"""Exact floating-point sums, independent of the order or partitioning of the values.

Every finite float, and every sum of floats, equals ``mantissa · 2**exponent`` for two integers.
Sums are normalized to an odd mantissa (or 0 · 2**0), so equal sums serialize identically. NaN and
infinities are counted separately. Only the final result is rounded.
"""

from __future__ import annotations

import math
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

Floats = npt.NDArray[np.float64]


class ScaledInt(NamedTuple):
    """The exact number ``mantissa · 2**exponent``. The mantissa is odd unless both fields are 0."""

    mantissa: int
    exponent: int


ZERO = ScaledInt(0, 0)


class NonFiniteCounts(NamedTuple):
    """Counts of NaN, +inf and −inf values."""

    nan: int = 0
    plus: int = 0
    minus: int = 0


ALL_FINITE = NonFiniteCounts()


def normalize(mantissa: int, exponent: int) -> ScaledInt:
    """Returns the canonical form of ``mantissa · 2**exponent``."""
    if mantissa == 0:
        return ZERO
    trailing_zeros = (mantissa & -mantissa).bit_length() - 1
    return ScaledInt(mantissa >> trailing_zeros, exponent + trailing_zeros)


def add_scaled(a: ScaledInt, b: ScaledInt) -> ScaledInt:
    """Adds two scaled integers exactly."""
    (left, min_exponent), (right, exponent) = a, b
    if not left:
        return b
    if not right:
        return a
    if min_exponent > exponent:
        left, min_exponent = left << (min_exponent - exponent), exponent
    else:
        right <<= exponent - min_exponent
    return normalize(left + right, min_exponent)


def rounded_ratio(numerator: int, denominator: int, exponent: int = 0) -> float:
    """Returns ``numerator / denominator · 2**exponent``, rounded once, or ±inf on overflow."""
    try:
        if exponent >= 0:
            return (numerator << exponent) / denominator
        return numerator / (denominator << -exponent)
    except OverflowError:
        return math.inf if numerator > 0 else -math.inf


def non_finite_sum(counts: NonFiniteCounts) -> float | None:
    """Returns the sum implied by NaNs and infinities, or None if all values are finite."""
    if counts == ALL_FINITE:
        return None
    if counts.nan or (counts.plus and counts.minus):
        return math.nan
    return math.inf if counts.plus else -math.inf


def variance(count: int, total: ScaledInt, squares: ScaledInt, ddof: int = 1) -> float:
    """Computes the variance from exact sums, rounding once. Requires ``count > ddof``."""
    exponent = min(2 * total.exponent, squares.exponent)
    total_squared = total.mantissa * total.mantissa << (2 * total.exponent - exponent)
    numerator = count * (squares.mantissa << (squares.exponent - exponent)) - total_squared
    return rounded_ratio(numerator, count * (count - ddof), exponent)
