"""Sums and means of lists of floats that are exact and rounded once, like the aggregations.

The column forms use error-free transformations (Rump's extraction, Knuth's sum and Dekker's
product). They defer a row to the row form if two floats cannot hold its sum.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np

from tondo.features.language.columns import Array, Mask
from tondo.features.language.segments import Segments

_MIN_MAGNITUDE, _MAX_MAGNITUDE = 2.0**-700, 2.0**900
"""Between these, no intermediate result underflows or overflows."""
_MAX_LENGTH = 2**26
_DENOMINATOR = 1 << 1_074
"""The common denominator of all floats."""


def exact_sum(values: Sequence[float]) -> float:
    """Returns the correctly rounded sum."""
    try:
        return math.fsum(values) + 0.0
    except OverflowError, ValueError:
        return _divide_sum(values, 1)


def exact_mean(values: Sequence[float]) -> float:
    """Returns the correctly rounded mean of one or more values."""
    try:
        high = math.fsum(values)
        low = math.fsum([*values, -high])
        if not low or not math.fsum([*values, -high, -low]):
            (a, b), (c, d) = high.as_integer_ratio(), low.as_integer_ratio()
            return (a * d + c * b) / (b * d * len(values))
    except OverflowError, ValueError:
        pass
    return _divide_sum(values, len(values))


def _divide_sum(values: Sequence[float], divisor: int) -> float:
    if non_finite := [value for value in values if not math.isfinite(value)]:
        return math.nan if math.isnan(sum(non_finite)) else non_finite[0]
    ratios = (value.as_integer_ratio() for value in values)
    total = sum(numerator * (_DENOMINATOR // denominator) for numerator, denominator in ratios)
    try:
        return total / (divisor * _DENOMINATOR)
    except OverflowError:
        return math.inf if total > 0 else -math.inf


def exact_sums(rows: Segments, values: Array) -> tuple[Array, Mask]:
    """Returns each row's ``exact_sum``, and the rows to defer."""
    high, low, deferred = _split_sums(rows, values)
    return high + low, deferred


def exact_means(rows: Segments, values: Array) -> tuple[Array, Mask]:
    """Returns each row's ``exact_mean``, and the rows to defer."""
    high, low, deferred = _split_sums(rows, values)
    total, error = _two_sum(high, low)
    counts = np.maximum(rows.lengths, 1).astype(np.float64)
    quotient = total / counts
    scaled = quotient * (2.0**27 + 1)
    head = scaled - (scaled - quotient)  # 26 bits, so its product with a count is exact
    remainder, lost = _two_sum(total - head * counts - (quotient - head) * counts, error)
    # An exact remainder's quotient cannot be rounded onto a tie, so this rounds only once.
    return quotient + remainder / counts, deferred | (lost != 0) | (counts >= _MAX_LENGTH)


def _split_sums(rows: Segments, values: Array) -> tuple[Array, Array, Mask]:
    """Returns two floats for each row that add up to its exact sum, and the rows to defer."""
    magnitudes = rows.reduce(np.add, np.abs(values))
    deferred = ~(magnitudes < _MAX_MAGNITUDE) | ((magnitudes > 0) & (magnitudes < _MIN_MAGNITUDE))
    # Adding and subtracting a large power of two rounds to a grid on which sums are exact.
    pivots = rows.spread(np.ldexp(4.0, np.frexp(magnitudes)[1]))
    high = (values + pivots) - pivots
    low = values - high
    pivots *= 2.0 ** (int(rows.lengths.max(initial=0)).bit_length() - 51)
    is_off_grid = (low + pivots) - pivots != low
    if is_off_grid.any():
        deferred |= rows.count(is_off_grid) > 0
    return rows.reduce(np.add, high), rows.reduce(np.add, low), deferred


def _two_sum(a: Array, b: Array) -> tuple[Array, Array]:
    """Returns the rounded sum and its rounding error."""
    total = a + b
    b_part = total - a
    return total, (a - (total - b_part)) + (b - b_part)
