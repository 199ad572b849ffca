"""Packs the two inputs of an aggregation such as ``slope`` into one value of 16 bytes.

Windows, groups and buffers of future events then need no special case. Packed pairs sort by their
first number and then by their second, with NaN lowest.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.values.dtypes import DType

_PAIR, _FLOAT, _INTEGER = struct.Struct(">qq"), struct.Struct("d"), struct.Struct("q")
_SIGN_BIT = -(1 << 63)
_NAN_CODE = 0


def input_dtypes(dtype: DType) -> list[DType]:
    """Returns the two types in ``pair<a,b>``, or any other type by itself."""
    return dtype[len("pair<") : -1].split(",") if dtype.startswith("pair<") else [dtype]


def pack_pair(left: float | None, right: float | None, dtypes: Sequence[DType]) -> bytes | None:
    """Packs two numbers, booleans or times (µs). Returns None if either is null."""
    if left is None or right is None:
        return None
    return _PAIR.pack(_encode(left, dtypes[0]), _encode(right, dtypes[1]))


def unpack_pair(pair: bytes, dtypes: Sequence[DType]) -> tuple[float, float]:
    """Reverses ``pack_pair``. Booleans become 1 and 0."""
    left, right = _PAIR.unpack(pair)
    return _decode(left, dtypes[0]), _decode(right, dtypes[1])


def _encode(value: float, dtype: DType) -> int:
    if dtype != "float":
        return int(value) ^ _SIGN_BIT
    bits: int = _INTEGER.unpack(_FLOAT.pack(value + 0.0))[0]
    return bits ^ (bits >> 63 | _SIGN_BIT) if value == value else _NAN_CODE


def _decode(code: int, dtype: DType) -> float:
    if dtype != "float":
        return code ^ _SIGN_BIT
    value: float = _FLOAT.unpack(_INTEGER.pack(code ^ (~code >> 63 | _SIGN_BIT)))[0]
    return value


def pack_columns(left: pa.Array, right: pa.Array) -> pa.Array:
    """The column-wise ``pack_pair``."""
    codes = np.empty((len(left), 2), dtype=">i8")
    for index, column in enumerate((left, right)):
        if pa.types.is_floating(column.type):
            numbers = np.asarray(pc.add(column, 0.0))
            bits = numbers.view(np.int64)
            ordered_bits = bits ^ (bits >> 63 | _SIGN_BIT)
            codes[:, index] = np.where(np.isnan(numbers), _NAN_CODE, ordered_bits)
        else:
            codes[:, index] = np.asarray(column.cast(pa.int64()).fill_null(0)) ^ _SIGN_BIT
    is_valid = np.asarray(pc.and_(left.is_valid(), right.is_valid()))
    offsets = np.arange(len(left) + 1) * _PAIR.size
    buffers = (np.packbits(is_valid, bitorder="little"), offsets, codes.ravel())
    return pa.Array.from_buffers(pa.large_binary(), len(left), [*map(pa.py_buffer, buffers)])


def unpack_columns(values: pa.Array, dtypes: Sequence[DType]) -> list[npt.NDArray[Any]]:
    """Returns non-null numbers as one column, or pairs as two, of float64 or int64."""
    if len(dtypes) == 1:
        return [np.asarray(values if dtypes[0] == "float" else values.cast(pa.int64()))]
    codes = np.zeros((2, len(values)), dtype=np.int64)
    if len(values):
        _, offsets, data = values.buffers()
        start = int(np.frombuffer(offsets, np.int64, 1, 8 * values.offset)[0])
        codes[:] = np.frombuffer(data, ">i8", codes.size, start).reshape(-1, 2).T
    return [
        (code ^ (~code >> 63 | _SIGN_BIT)).view(np.float64)
        if dtype == "float"
        else code ^ _SIGN_BIT
        for code, dtype in zip(codes, dtypes, strict=True)
    ]
