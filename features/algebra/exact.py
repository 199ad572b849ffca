# compiled with mypyc
"""Exact floating-point sums, independent of the order or partitioning of the values.

Every finite float, and every sum of floats, equals ``mantissa · 2**exponent`` for two integers.
Sums are normalized to an odd mantissa (or 0 · 2**0), so equal sums serialize identically. NaN and
infinities are counted separately. Only the final result is rounded.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from operator import truediv
from typing import Any, Final

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter, damaged_partial_error

ScaledInt = tuple[int, int]
"""A (mantissa, exponent) pair. The mantissa is odd unless both are 0."""
ZERO: Final[ScaledInt] = (0, 0)
NonFiniteCounts = tuple[int, ...]
"""The counts of NaN, +inf and −inf values, or nothing if all three are 0."""
ALL_FINITE: Final[NonFiniteCounts] = ()
_MAX_EXPONENT: Final = 1 << 16
"""Exceeds that of any sum of products. A damaged exponent must not cause a huge shift."""
_SAFE_BITS: Final = 300
"""A quotient of numbers of this size stays a normal float if it is scaled by as many bits."""
_POWERS_OF_TWO: Final[list[float]] = [2.0**n for n in range(-_SAFE_BITS, _SAFE_BITS + 1)]
_divide: Final[Callable[[int, int], float]] = truediv
"""Compiled, the operator would first round integers of 54 to 62 bits to floats."""


def normalize(mantissa: int, exponent: int) -> ScaledInt:
    """Returns the canonical form of ``mantissa · 2**exponent``."""
    if mantissa & 1:
        return mantissa, exponent
    if mantissa == 0:
        return 0, 0
    trailing_zeros = (mantissa & -mantissa).bit_length() - 1
    return mantissa >> trailing_zeros, exponent + trailing_zeros


def to_scaled_int(value: Any) -> ScaledInt:
    """Losslessly converts a finite integer or float to a scaled integer."""
    numerator, denominator = value.as_integer_ratio()
    return normalize(numerator, 1 - denominator.bit_length())


def add_scaled(a: ScaledInt, b: ScaledInt) -> ScaledInt:
    """Adds two scaled integers exactly."""
    if a[0] == 0:
        return b
    if b[0] == 0:
        return a
    if a[1] == b[1]:
        return normalize(a[0] + b[0], a[1])
    low, high = (a, b) if a[1] < b[1] else (b, a)
    return low[0] + (high[0] << (high[1] - low[1])), low[1]  # odd plus even is odd


def write_scaled(number: ScaledInt, out: BinaryWriter) -> None:
    """Writes the mantissa, then the exponent."""
    out.integer(number[0])
    out.integer(number[1])


def read_scaled(data: BinaryReader) -> ScaledInt:
    """Reverses ``write_scaled``."""
    mantissa, exponent = data.integer(), data.integer()
    if not -_MAX_EXPONENT < exponent < _MAX_EXPONENT:
        raise damaged_partial_error()
    return mantissa, exponent


def rounded_ratio(numerator: int, denominator: int, exponent: int = 0) -> float:
    """Returns ``numerator / denominator · 2**exponent``, rounded once, or ±inf on overflow."""
    bits = max(numerator.bit_length(), denominator.bit_length())
    if bits <= _SAFE_BITS and -_SAFE_BITS <= exponent <= _SAFE_BITS:
        if bits <= 53 or denominator == 1:
            ratio = float(numerator) / float(denominator)
        else:
            ratio = _divide(numerator, denominator)
        return ratio * _POWERS_OF_TWO[exponent + _SAFE_BITS]
    try:
        return _divide(numerator << max(exponent, 0), denominator << max(-exponent, 0))
    except OverflowError:
        return math.inf if numerator > 0 else -math.inf


def variance(count: int, total: ScaledInt, squares: ScaledInt, ddof: int = 1) -> float:
    """Computes the variance from exact sums, rounding once. Requires ``count > ddof``."""
    exponent = min(2 * total[1], squares[1])
    total_squared = total[0] * total[0] << (2 * total[1] - exponent)
    numerator = count * (squares[0] << (squares[1] - exponent)) - total_squared
    return rounded_ratio(numerator, count * (count - ddof), exponent)


def count_non_finite(value: float) -> NonFiniteCounts:
    """Returns the counts for one value, which is NaN or infinite."""
    return (1, 0, 0) if math.isnan(value) else (0, 1, 0) if value > 0 else (0, 0, 1)


def add_non_finite(a: NonFiniteCounts, b: NonFiniteCounts) -> NonFiniteCounts:
    """Adds two sets of counts."""
    if len(a) == 0 or len(b) == 0:
        return a if len(a) else b
    counts = tuple([a[index] + b[index] for index in range(3)])
    return counts if any(counts) else ALL_FINITE


def non_finite_sum(counts: NonFiniteCounts) -> float:
    """Returns the sum of values of which some are NaN or infinite."""
    nan, plus, minus = counts
    return math.nan if nan or (plus and minus) else math.inf if plus else -math.inf


def write_non_finite(counts: NonFiniteCounts, out: BinaryWriter) -> None:
    """Writes 0 if all values are finite, and otherwise 1 and the three counts."""
    out.integer(1 if len(counts) else 0)
    for count in counts:
        out.integer(count)


def read_non_finite(data: BinaryReader) -> NonFiniteCounts:
    """Reverses ``write_non_finite``."""
    return tuple([data.integer() for _ in range(3)]) if data.integer() else ALL_FINITE
