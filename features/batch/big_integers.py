"""Columns of integers of any size, with exact arithmetic and correctly rounded quotients."""

from __future__ import annotations

import functools
import math
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from tondo.features.algebra.exact import rounded_ratio
from tondo.features.batch.digits import DIGIT_BITS, Floats
from tondo.features.batch.order import Ints

_BASE = 1 << DIGIT_BITS
_MAX_DIGIT = 1 << 62
_MARGIN = 2.0**-85
"""A generous bound on the relative error of an estimated quotient."""
_SAFE_DIGITS = 24
"""Numbers with this many digits are far from the largest float."""


class Estimate(NamedTuple):
    """Numbers to about 100 bits, as ``(high + low) · 2**exponent``. Signs and zeros are exact."""

    high: Floats
    low: Floats
    exponent: npt.NDArray[Any]


class BigIntegers:
    """Integers in base 2**26. ``digits`` has the shape (digits, numbers), lowest digit first.

    Digits are signed, and at most ``bound`` in magnitude. Carries wait until they are needed.
    """

    def __init__(self, digits: Ints, bound: int = _MAX_DIGIT) -> None:
        self.digits = digits
        self.bound = bound

    @classmethod
    def from_numbers(cls, numbers: npt.NDArray[Any], exponent: int = 0) -> BigIntegers:
        """Converts int64 values, or finite floats in units of their ``common_exponent``."""
        if numbers.dtype.kind != "f":
            return cls(numbers[None].copy(), 1 << 63).carry()
        top_bit = math.frexp(float(np.abs(numbers).max(initial=0)))[1]
        size = max(1, -((exponent - top_bit) // DIGIT_BITS))
        digits = np.empty((size, len(numbers)), dtype=np.int64)
        for index in reversed(range(size)):
            unit = math.ldexp(1.0, exponent + DIGIT_BITS * index)
            digits[index] = digit = np.trunc(numbers / unit)
            numbers = numbers - digit * unit
        return cls(digits, _BASE)

    def carry(self) -> BigIntegers:
        """Reduces all digits to 26 bits, in place, and returns this column."""
        if self.bound <= _BASE:
            return self
        digits = self.digits
        for index in range(1, len(digits)):
            digits[index] += digits[index - 1] >> DIGIT_BITS
        digits[:-1] &= _BASE - 1
        while len(digits) > 1 and _fits(digits[-1], 1):  # the top digit is only a sign
            digits[-2] += digits[-1] << DIGIT_BITS
            digits = digits[:-1]
        while not _fits(digits[-1], _BASE):
            digits = np.concatenate([digits, digits[-1:] >> DIGIT_BITS])
            digits[-2] &= _BASE - 1
        self.digits, self.bound = digits, _BASE
        return self

    def __add__(self, other: BigIntegers | int) -> BigIntegers:
        return self._combine(np.add, _to_column(other))

    def __sub__(self, other: BigIntegers | int) -> BigIntegers:
        return self._combine(np.subtract, _to_column(other))

    def _combine(self, operation: np.ufunc, other: BigIntegers) -> BigIntegers:
        if self.bound + other.bound > _MAX_DIGIT:
            self.carry()
            other.carry()
        left, right = self.digits, other.digits
        digits = np.empty((max(len(left), len(right)), left.shape[1]), dtype=np.int64)
        shared = min(len(left), len(right))
        operation(left[:shared], right[:shared], out=digits[:shared])
        digits[shared:] = left[shared:] if len(left) > shared else operation(0, right[shared:])
        return BigIntegers(digits, self.bound + other.bound)

    def __mul__(self, other: BigIntegers | int) -> BigIntegers:
        if isinstance(other, int) and self.bound * abs(other) <= _MAX_DIGIT:
            return BigIntegers(self.digits * other, self.bound * abs(other))
        short, long = sorted((self.carry().digits, _to_column(other).carry().digits), key=len)
        # A float has at most 81 digits, so even fourth powers stay below _MAX_DIGIT.
        digits = np.empty((len(short) + len(long) - 1, self.digits.shape[1]), dtype=np.int64)
        np.multiply(long, short[0], out=digits[: len(long)])
        digits[len(long) :] = 0
        for index in range(1, len(short)):
            digits[index : index + len(long)] += long * short[index]
        return BigIntegers(digits, len(short) * _BASE * _BASE)

    def item(self, row: int) -> int:
        """Returns one number. A constant has the same number in every row."""
        digits = self.digits[:, row % self.digits.shape[1]].tolist()
        return sum(digit << (DIGIT_BITS * index) for index, digit in enumerate(digits))

    @functools.cached_property
    def estimate(self) -> Estimate:
        """The numbers as pairs of floats, by Horner's rule on two digits at a time."""
        digits = self.carry().digits
        size = digits.shape[1]
        high = digits[-1].astype(np.float64) if len(digits) % 2 else np.zeros(size)
        low, exponent = np.zeros(size), np.zeros(size, dtype=np.int32)
        for index in reversed(range(1, len(digits), 2)):
            word = ((digits[index] << DIGIT_BITS) + digits[index - 1]).astype(np.float64)
            scale: Any = float(_BASE**2)
            if len(digits) - index > _SAFE_DIGITS:
                # Further digits only raise the exponent. Adding them is harmless at this size.
                is_full = np.abs(high) > 2.0**300
                scale = np.where(is_full, 1.0, scale)
                exponent[is_full] += 2 * DIGIT_BITS
            shifted = high * scale
            high = shifted + word
            low = low * scale + (word - (high - shifted))
        high, shift = np.frexp(high)
        return Estimate(high, np.ldexp(low, -shift), exponent + shift)


def common_exponent(numbers: npt.NDArray[Any]) -> int:
    """Returns the exponent of a power of two that divides all of these finite numbers."""
    if numbers.dtype.kind != "f" or not numbers.any():
        return 0
    smallest = float(np.abs(numbers[numbers != 0]).min())
    shared_bits = int(np.bitwise_or.reduce(numbers.view(np.int64))) | 1 << 52
    trailing_zeros = (shared_bits & -shared_bits).bit_length() - 1
    return max(math.frexp(smallest)[1] - 53, -1_074) + trailing_zeros


def round_quotient(
    numerator: Sequence[BigIntegers | int], denominator: Sequence[BigIntegers], exponent: Any
) -> Floats:
    """Divides two products and scales by ``2**exponent``, rounding once. Division by 0 is NaN.

    An estimate decides the rounding of nearly all rows. The others are computed exactly.
    """
    factors = [*map(_to_column, numerator)], denominator
    top, bottom = (functools.reduce(_multiply, [x.estimate for x in side]) for side in factors)
    with np.errstate(all="ignore"):
        high = top.high / bottom.high
        product, error = _exact_product(high, bottom.high)
        low = (top.high - product - error + top.low - high * bottom.low) / bottom.high
        margin = high * _MARGIN
        rounded = high + (low + margin)
        shift = (top.exponent - bottom.exponent).astype(np.int64) + exponent
        results: Floats = np.ldexp(rounded, np.clip(shift, -2_000, 2_000).astype(np.int32))
        may_be_subnormal = (shift < -1_010) & (shift > -1_090)
        is_unsure = (rounded != high + (low - margin)) | may_be_subnormal
    exponents = np.broadcast_to(exponent, results.shape)
    for row in np.flatnonzero(is_unsure & (bottom.high != 0) & (shift > -1_090)).tolist():
        dividend, divisor = (math.prod(x.item(row) for x in side) for side in factors)
        results[row] = rounded_ratio(dividend, divisor, int(exponents[row]))
    return results + 0.0


def _multiply(a: Estimate, b: Estimate) -> Estimate:
    high, error = _exact_product(a.high, b.high)
    return Estimate(high, error + a.high * b.low + a.low * b.high, a.exponent + b.exponent)


def _exact_product(a: Floats, b: Floats) -> tuple[Floats, Floats]:
    """Returns the rounded product and its rounding error, by Dekker's method."""
    product, (a_high, a_low), (b_high, b_low) = a * b, _split(a), _split(b)
    return product, a_high * b_high - product + a_high * b_low + a_low * b_high + a_low * b_low


def _split(numbers: Floats) -> tuple[Floats, Floats]:
    scaled = numbers * (2.0**27 + 1)
    high = scaled - (scaled - numbers)
    return high, numbers - high


def _fits(digit: Ints, limit: int) -> bool:
    return bool(digit.max(initial=0) < limit and digit.min(initial=0) >= -limit)


def _to_column(number: BigIntegers | int) -> BigIntegers:
    return BigIntegers(np.array([[number]]), abs(number)) if isinstance(number, int) else number
