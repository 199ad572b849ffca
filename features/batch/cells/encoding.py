"""The column-wise counterpart of ``BinaryWriter``: encodes each row of a column as bytes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.bytes import INLINE_BIAS, LONG_SIZE_TAG, SIZE_TAG_BASE, BinaryWriter
from tondo.features.algebra.exact import normalize
from tondo.features.batch.digits import DIGIT_BITS, propagate_carries
from tondo.features.batch.order import Ints, Mask

type Encoded = pa.LargeBinaryArray
"""One byte string per row."""

_BYTES = pa.large_binary()
_DIGIT_MASK = (1 << DIGIT_BITS) - 1
_MAX_DIGITS = (8 * (LONG_SIZE_TAG - SIZE_TAG_BASE - 1) - 64) // DIGIT_BITS
"""Sums with more digits, plus their carry, may be too long for a one-byte size tag."""
_SIZE_LIMITS = np.array([1 << (8 * size - 1) for size in range(1, 8)])
"""The smallest integers that do not fit into 1 to 7 bytes."""


def concatenate(*columns: Encoded | bytes) -> Encoded:
    """Concatenates columns row by row. A ``bytes`` argument is repeated in every row."""
    return pc.binary_join_element_wise(*map(_to_arrow, (*columns, b"")))


def concatenate_runs(column: Encoded, sizes: Ints) -> Encoded:
    """Concatenates consecutive rows: the first ``sizes[0]``, the next ``sizes[1]``, and so on."""
    return pc.binary_join(pa.LargeListArray.from_arrays(prefix_sums(sizes), column), _to_arrow(b""))


def choose(mask: Mask, if_true: Encoded | bytes, if_false: Encoded | bytes) -> Encoded:
    """Takes each row from one of two columns."""
    return pc.if_else(mask, _to_arrow(if_true), _to_arrow(if_false))


def byte_lengths(column: Encoded) -> Ints:
    """Returns the length of each row."""
    return np.asarray(pc.binary_length(column), dtype=np.int64)


def prefix_sums(numbers: Ints | Mask) -> Ints:
    """Returns the sums of the first 0, 1, …, ``len(numbers)`` numbers."""
    sums = np.zeros(len(numbers) + 1, dtype=np.int64)
    np.cumsum(numbers, out=sums[1:])
    return sums


def encode_fixed(numbers: npt.NDArray[Any], layout: str) -> Encoded:
    """Encodes numbers with a fixed width. ``layout`` is a NumPy type, such as ``"<i8"``."""
    data = np.ascontiguousarray(numbers, dtype=layout)
    return _from_buffers(np.arange(len(data) + 1) * data.itemsize, data)


def encode_integers(numbers: Ints) -> Encoded:
    """Encodes int64 values like ``BinaryWriter.integer``."""
    if not len(numbers) or -INLINE_BIAS <= numbers.min() <= numbers.max() < _SIZE_LIMITS[0]:
        return encode_fixed(numbers + INLINE_BIAS, "u1")
    sizes = np.searchsorted(_SIZE_LIMITS, numbers ^ (numbers >> 63), side="right") + 1
    return _encode_words(numbers[None], sizes)


def encode_big_integers(digit_sums: Sequence[Ints], exponent: int | None = None) -> Encoded:
    """Encodes the integers ``Σ digit_sums[i] · 2**(26 · i)``.

    With an ``exponent``, each is scaled by ``2**exponent`` and encoded as a normalized
    ``ScaledInt``: the odd mantissa, then its exponent.
    """
    if len(digit_sums) > _MAX_DIGITS:
        return _encode_huge_integers(digit_sums, exponent)
    digits, signs = propagate_carries(digit_sums)
    # Two's complement: the last digit contains only the sign, and conceptually repeats forever.
    digits = np.vstack([digits, signs & _DIGIT_MASK])
    if exponent is None:
        return _encode_digits(digits)
    mantissas, shifts = _strip_trailing_zeros(digits)
    exponents = np.where(mantissas[0] == 0, 0, exponent + shifts)
    return concatenate(_encode_digits(mantissas), encode_integers(exponents))


def encode_values(values: pa.Array) -> Encoded:
    """Encodes nullable booleans, numbers, strings or bytes like ``BinaryWriter.value``."""
    if pa.types.is_boolean(values.type):
        encoded = choose(values, b"T", b"F")
    elif pa.types.is_integer(values.type):
        encoded = concatenate(b"i", encode_integers(values.fill_null(0).to_numpy()))
    elif pa.types.is_floating(values.type):
        encoded = concatenate(b"f", encode_fixed(values.to_numpy(zero_copy_only=False), "<f8"))
    else:
        tag = b"s" if pa.types.is_string(values.type) else b"b"
        strings = values.cast(_BYTES).fill_null(b"")
        encoded = concatenate(tag, encode_integers(byte_lengths(strings)), strings)
    return choose(values.is_valid(), encoded, b"n") if values.null_count else encoded


def _strip_trailing_zeros(digits: Ints) -> tuple[Ints, Ints]:
    """Shifts each nonzero number right until it is odd. Also returns the shifts, in bits."""
    shifts = np.zeros(digits.shape[1], dtype=np.int64)
    for _ in range(len(digits) - 1):
        ends_in_zero = digits[0] == 0
        if not ends_in_zero.any():
            break
        digits[:-1] = np.where(ends_in_zero, digits[1:], digits[:-1])
        shifts += DIGIT_BITS * ends_in_zero
    bits = np.bitwise_count((digits[0] & -digits[0]) - 1).astype(np.int64)
    digits[:-1] = ((digits[:-1] | (digits[1:] << DIGIT_BITS)) >> bits) & _DIGIT_MASK
    return digits, shifts + bits


def _encode_digits(digits: Ints) -> Encoded:
    """Encodes two's complement numbers of shape (digits, rows), whose last digit is the sign."""
    words = np.zeros((len(digits) * DIGIT_BITS // 64 + 1, digits.shape[1]), dtype=np.int64)
    bit_lengths = np.zeros(digits.shape[1], dtype=np.int64)
    for index, digit in enumerate(digits):
        word, shift = divmod(index * DIGIT_BITS, 64)
        words[word] |= digit << shift
        if shift + DIGIT_BITS > 64:
            words[word + 1] |= digit >> (64 - shift)
        digit_bits = np.frexp(digit ^ digits[-1])[1]
        bit_lengths = np.where(digit_bits, index * DIGIT_BITS + digit_bits, bit_lengths)
    return _encode_words(words, (bit_lengths >> 3) + 1)


def _encode_words(words: Ints, sizes: Ints) -> Encoded:
    """Encodes two's complement numbers of shape (words, rows) that need ``sizes`` bytes."""
    lowest_bytes = words[0].astype(np.int8).astype(np.int64)
    is_inline = (sizes == 1) & (lowest_bytes >= -INLINE_BIAS)
    width = int(sizes.max(initial=0))
    matrix = np.empty((len(sizes), width + 1), dtype=np.uint8)
    matrix[:, 0] = np.where(is_inline, lowest_bytes + INLINE_BIAS, SIZE_TAG_BASE + sizes)
    matrix[:, 1:] = np.ascontiguousarray(words.T, dtype="<i8").view(np.uint8)[:, :width]
    lengths = np.where(is_inline, 1, sizes + 1)
    return _from_buffers(prefix_sums(lengths), matrix[np.arange(width + 1) < lengths[:, None]])


def _encode_huge_integers(digit_sums: Sequence[Ints], exponent: int | None) -> Encoded:
    totals = np.zeros(len(digit_sums[0]), dtype=object)
    for index, digits in enumerate(digit_sums):
        rows = np.flatnonzero(digits)
        totals[rows] += digits[rows].astype(object) << (DIGIT_BITS * index)
    encoded = []
    for total in totals:
        out = BinaryWriter()
        for number in (total,) if exponent is None else normalize(total, exponent):
            out.integer(number)
        encoded.append(out.done())
    return pa.array(encoded, _BYTES)


def _from_buffers(offsets: Ints, data: npt.NDArray[Any]) -> Encoded:
    buffers = [None, pa.py_buffer(offsets), pa.py_buffer(data)]
    return pa.Array.from_buffers(_BYTES, len(offsets) - 1, buffers)


def _to_arrow(column: Encoded | bytes) -> Encoded | pa.Scalar:
    return pa.scalar(column, _BYTES) if isinstance(column, bytes) else column
