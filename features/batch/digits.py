"""Exact, vectorized sums of floats: numbers are split into columns of digits.

A finite float is ``m · 2**e`` with integers m and e. As multiples of one power of two, all floats
of a block are integers, but these can exceed 64 bits. They are therefore split into digits to the
base 2**26. Each digit is summed in int64, carries are resolved at the end, and the sum, or a
quotient of it, is rounded to a float once.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from tondo.features.batch.order import block_slices
from tondo.features.batch.queries import Ints, Mask

Floats = npt.NDArray[np.float64]
DIGIT_BITS = 26
_DIGIT_MASK = (1 << DIGIT_BITS) - 1
_SAFE_BITS = 62
_FRACTION_BITS, _EXPONENT_BIAS = 52, 1_075
_HIDDEN_BIT = 1 << _FRACTION_BITS
_SPLIT_BATCH_SIZE = 1 << 17
"""Values to split per batch, chosen to fit in the CPU cache."""
_ROUND_BATCH_SIZE = 1 << 14
"""Numbers to round per batch."""
_SIGNIFICANT_DIGITS = 6
"""Digits that determine how a sum, or its quotient by up to 2**74, is rounded."""


@dataclass(frozen=True, slots=True)
class ScaledIntegers:
    """A column of arbitrary-precision integers, scaled by ``2**exponent``.

    Each integer is Σ parts[i] · 2**(26 · (place + i)). ``place`` is each value's digit offset, or
    None if all offsets are 0. Summing any one part cannot overflow int64.
    """

    parts: tuple[npt.NDArray[Any], ...]
    place: npt.NDArray[np.int16] | None
    exponent: int

    def digits(self) -> Iterator[Ints]:
        """Yields the digit columns to sum, least significant first."""
        if self.place is None:
            yield from (part.astype(np.int64, copy=False) for part in self.parts)
            return
        digit_offsets = set(np.flatnonzero(np.bincount(self.place)).tolist())
        for digit in range(max(digit_offsets) + len(self.parts)):
            column = np.zeros(len(self.place), dtype=np.int64)
            for i, part in enumerate(self.parts):
                if digit - i in digit_offsets:
                    np.copyto(column, part, where=self.place == digit - i)
            yield column


def scale_floats(values: Floats) -> ScaledIntegers:
    """Converts finite floats to integer multiples of a common power of two."""
    block_ranges = (
        _exponent_range(values[block]) for block in block_slices(len(values), _SPLIT_BATCH_SIZE)
    )
    exponent_ranges = [block_range for block_range in block_ranges if block_range is not None]
    if not exponent_ranges:
        return ScaledIntegers((np.zeros(len(values), dtype=np.int64),), None, 0)
    lowest_bit, top_bit = (
        min(s.lowest for s in exponent_ranges),
        max(s.top for s in exponent_ranges),
    )
    if top_bit - lowest_bit + len(values).bit_length() <= _SAFE_BITS:
        return ScaledIntegers((np.ldexp(values, -lowest_bit).astype(np.int64),), None, lowest_bit)
    min_exponent = min(s.least for s in exponent_ranges)
    parts = tuple(np.empty(len(values), dtype=np.int32) for _ in range(3))
    digit_offset = np.empty(len(values), dtype=np.int16)
    for block in block_slices(len(values), _SPLIT_BATCH_SIZE):
        digit_offset[block] = _fill_digits(
            [part[block] for part in parts], values[block], min_exponent
        )
    return ScaledIntegers(parts, digit_offset if digit_offset.any() else None, min_exponent)


def scale_integers(values: Ints) -> ScaledIntegers:
    """Wraps int64 values, splitting them into digits if their sum could overflow."""
    if not len(values):
        return ScaledIntegers((values,), None, 0)
    max_magnitude = max(int(values.max()), -int(values.min()))
    if max_magnitude.bit_length() + len(values).bit_length() <= _SAFE_BITS:
        return ScaledIntegers((values,), None, 0)
    return ScaledIntegers(_split_into_digits(values), None, 0)


def square_exactly(integers: ScaledIntegers) -> ScaledIntegers:
    """Returns the exact square of each value."""
    parts = integers.parts
    if len(parts) == 1:
        max_magnitude = int(np.abs(parts[0]).max()) if len(parts[0]) else 0
        if 2 * max_magnitude.bit_length() + len(parts[0]).bit_length() <= _SAFE_BITS:
            return ScaledIntegers((parts[0] * parts[0],), None, 2 * integers.exponent)
        parts = _split_into_digits(parts[0])
    digit_offset = None if integers.place is None else integers.place * np.int16(2)
    return ScaledIntegers(_square_digits(parts), digit_offset, 2 * integers.exponent)


class _ExponentRange(NamedTuple):
    """The range of binary exponents in a set of nonzero floats.

    Attributes:
        lowest: The exponent of the largest power of two that divides every value.
        least: The exponent of the smallest value.
        top: The exponent of a power of two greater than every value.
    """

    lowest: int
    least: int
    top: int


def _exponent_range(values: Floats) -> _ExponentRange | None:
    mantissas, exponents = _decompose_floats(values)
    is_nonzero = mantissas != 0
    mantissas, exponents = mantissas[is_nonzero], exponents[is_nonzero]
    if not len(mantissas):
        return None
    trailing_zeros = np.bitwise_count((mantissas & -mantissas) - 1)
    top_bit = int(exponents.max()) + _FRACTION_BITS + 1
    return _ExponentRange(int((exponents + trailing_zeros).min()), int(exponents.min()), top_bit)


def _decompose_floats(values: Floats) -> tuple[Ints, Ints]:
    """Returns unsigned mantissas (< 2**53) and exponents: |value| = mantissa · 2**exponent."""
    bits = np.ascontiguousarray(values).view(np.int64)
    exponents = (bits >> _FRACTION_BITS) & 0x7FF
    mantissas = bits & (_HIDDEN_BIT - 1)
    mantissas += np.where(exponents > 0, _HIDDEN_BIT, 0)
    return mantissas, np.maximum(exponents, 1) - _EXPONENT_BIAS


def _fill_digits(parts: Sequence[npt.NDArray[np.int32]], values: Floats, min_exponent: int) -> Ints:
    """Fills ``parts`` with digits in units of ``2**low`` and returns the digit offsets."""
    mantissas, exponents = _decompose_floats(values)
    digit_offset, bit_offset = np.divmod(
        np.where(mantissas == 0, 0, exponents - min_exponent), DIGIT_BITS
    )
    low_bits = (mantissas & _DIGIT_MASK) << bit_offset
    high_bits = ((mantissas >> DIGIT_BITS) << bit_offset) + (low_bits >> DIGIT_BITS)
    signs = np.where(values < 0, -1, 1)
    for part, digit in zip(
        parts,
        (low_bits & _DIGIT_MASK, high_bits & _DIGIT_MASK, high_bits >> DIGIT_BITS),
        strict=True,
    ):
        np.multiply(digit, signs, out=part, casting="unsafe")
    return digit_offset


def _split_into_digits(values: Ints) -> tuple[npt.NDArray[np.int32], ...]:
    magnitudes = np.abs(values).view(np.uint64)  # |−2**63| is 2**63 without a sign
    signs = np.where(values < 0, -1, 1)
    digits = (
        magnitudes & np.uint64(_DIGIT_MASK),
        (magnitudes >> np.uint64(DIGIT_BITS)) & np.uint64(_DIGIT_MASK),
    )
    top_digit = magnitudes >> np.uint64(2 * DIGIT_BITS)
    return tuple((d.astype(np.int64) * signs).astype(np.int32) for d in (*digits, top_digit))


def _square_digits(parts: Sequence[npt.NDArray[Any]]) -> tuple[npt.NDArray[np.int32], ...]:
    """Squares three-digit numbers and returns the six result digits."""
    size = len(parts[0])
    digits = tuple(np.empty(size, dtype=np.int32) for _ in range(6))
    for block in block_slices(size, _SPLIT_BATCH_SIZE):
        a, b, c = (part[block].astype(np.int64) for part in parts)
        terms = (a * a, 2 * a * b, 2 * a * c + b * b, 2 * b * c, c * c)
        carry = np.zeros(len(a), dtype=np.int64)
        for digit, term in zip(digits, terms, strict=False):
            carry += term
            digit[block] = carry & _DIGIT_MASK
            carry >>= DIGIT_BITS
        digits[-1][block] = carry
    return digits


@dataclass(frozen=True, slots=True)
class SignedDigits:
    """Big integers in sign-magnitude form, in base 2**26.

    ``digits`` has shape (digits, numbers), with the least significant digit first.
    """

    digits: Ints
    negative: Mask


def resolve_carries(columns: Sequence[Ints]) -> SignedDigits:
    """Normalizes signed digit sums (each below 2**62) to sign-magnitude form."""
    digits, carry = propagate_carries(columns)
    is_negative = carry < 0
    if is_negative.any():
        signs = np.where(is_negative, -1, 1)
        digits, _ = propagate_carries([*(digits * signs), carry * signs])
    return SignedDigits(digits, is_negative)


def propagate_carries(columns: Sequence[Ints]) -> tuple[Ints, Ints]:
    """Propagates carries. Returns non-negative digits and the final carry (0 or −1)."""
    digits = []
    carry = np.zeros_like(columns[0])
    for column in columns:
        carry = carry + column
        digits.append(carry & _DIGIT_MASK)
        carry >>= DIGIT_BITS
    while not bool(((carry == 0) | (carry == -1)).all()):
        digits.append(carry & _DIGIT_MASK)
        carry >>= DIGIT_BITS
    return np.stack(digits), carry


def map_blocks(size: int, compute_block: Callable[[slice], Floats]) -> Floats:
    """Applies ``compute_block`` to slices of ``range(size)`` and concatenates the results."""
    floats = np.empty(size, dtype=np.float64)
    for block in block_slices(size, _ROUND_BATCH_SIZE):
        floats[block] = compute_block(block)
    return floats


def divide_and_round(number: SignedDigits, exponent: int, divisors: Sequence[Ints] = ()) -> Floats:
    """Divides ``number · 2**exponent`` by all divisors, rounding only once.

    Each divisor must be between 1 and 2**37. Overflow yields ±inf.
    """
    digits, digit_offset, has_remainder = _leading_digits(number.digits)
    for divisor in divisors:
        has_remainder |= _divide_in_place(digits, divisor)
    size = _round_digits(digits, exponent + DIGIT_BITS * digit_offset, has_remainder)
    return np.where(number.negative, -size, size)


def _leading_digits(digits: Ints) -> tuple[Ints, Ints, Mask]:
    """Extracts each number's most significant digits.

    Returns the digits, the position of the lowest one (possibly negative), and whether any
    discarded digit is nonzero.
    """
    padded_digits = np.concatenate(
        [np.zeros((_SIGNIFICANT_DIGITS, digits.shape[1]), dtype=np.int64), digits]
    )
    is_nonzero = padded_digits != 0
    top_index = len(padded_digits) - 1 - np.argmax(is_nonzero[::-1], axis=0)
    top_index = np.maximum(top_index, _SIGNIFICANT_DIGITS - 1)
    rows = top_index - np.arange(_SIGNIFICANT_DIGITS)[:, None]
    leading_digits = np.take_along_axis(padded_digits, rows, axis=0)
    has_nonzero_below = np.logical_or.accumulate(is_nonzero, axis=0)
    lowest_index = rows[-1]
    has_remainder = (lowest_index > 0) & np.take_along_axis(
        has_nonzero_below, np.maximum(lowest_index - 1, 0)[None], axis=0
    )[0]
    return leading_digits, lowest_index - _SIGNIFICANT_DIGITS, has_remainder


def _divide_in_place(digits: Ints, divisor: Ints) -> Mask:
    """Divides in place, highest digit first. Returns whether there is a remainder."""
    remainder = np.zeros(digits.shape[1], dtype=np.int64)
    for i in range(len(digits)):
        dividend = (remainder << DIGIT_BITS) | digits[i]
        digits[i] = dividend // divisor
        remainder = dividend - digits[i] * divisor
    return np.asarray(remainder != 0)


def _round_digits(digits: Ints, exponent: Ints, has_remainder: Mask) -> Floats:
    """Rounds digits (most significant first) to floats, with ties to even.

    ``exponent`` applies to the lowest digit. ``has_remainder`` is true where a nonzero remainder
    follows. The digits must hold at least 55 bits, or the entire number.
    """
    size = len(digits)
    leading_index = np.argmax(digits != 0, axis=0)
    padded_digits = np.concatenate([digits, np.zeros((4, digits.shape[1]), dtype=np.int64)])
    a, b, c, d = np.take_along_axis(padded_digits, leading_index + np.arange(4)[:, None], axis=0)
    has_nonzero_below = np.logical_or.accumulate((padded_digits != 0)[::-1], axis=0)[::-1]
    has_remainder = (
        has_remainder
        | np.take_along_axis(
            has_nonzero_below, np.minimum(leading_index + 4, size + 3)[None], axis=0
        )[0]
    )
    high_bits, low_bits = (a << DIGIT_BITS) | b, (c << DIGIT_BITS) | d
    bit_length = np.frexp(high_bits.astype(np.float64))[1].astype(np.int64)
    shift = np.minimum(_SAFE_BITS - bit_length, 2 * DIGIT_BITS)
    dropped_bits = 2 * DIGIT_BITS - shift
    mantissa = (high_bits << shift) | (low_bits >> dropped_bits)
    has_remainder |= (low_bits & ((1 << dropped_bits) - 1)) != 0
    with np.errstate(over="ignore"):  # beyond the range is infinite
        return _apply_exponent(
            mantissa | has_remainder,
            exponent + DIGIT_BITS * (size - 4 - leading_index) + dropped_bits,
        )


def _apply_exponent(mantissa: Ints, exponent: Ints) -> Floats:
    """Returns ``mantissa · 2**exponent``. Mantissas are 0 or 62 bits, ending in a sticky bit."""
    is_subnormal = (mantissa != 0) & (exponent + _SAFE_BITS <= -1_022)
    if not is_subnormal.any():
        return np.ldexp(mantissa.astype(np.float64), exponent)
    # Subnormal floats have fewer bits: rounding to 53 bits first would round twice.
    dropped_bits = np.clip(-1_074 - exponent - 2, 0, _SAFE_BITS + 1)
    quarters = (mantissa >> dropped_bits) | ((mantissa & ((1 << dropped_bits) - 1)) != 0)
    rounded_mantissa = (quarters + 1 + ((quarters >> 2) & 1)) >> 2
    return np.where(
        is_subnormal,
        np.ldexp(rounded_mantissa.astype(np.float64), -1_074),
        np.ldexp(mantissa.astype(np.float64), np.where(is_subnormal, 0, exponent)),
    )
