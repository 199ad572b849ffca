"""Reads the subset of Universal Binary JSON that XGBoost writes."""

from __future__ import annotations

import struct
from typing import Any

import numpy as np

from tondo.features.errors import DamagedData

_NUMBER_FORMATS = {b"i": "b", b"U": "B", b"I": "h", b"l": "i", b"L": "q", b"d": "f", b"D": "d"}
"""Maps numeric type markers to ``struct`` format codes. All values are big-endian."""
_NUMBERS = {marker[0]: struct.Struct(f">{code}") for marker, code in _NUMBER_FORMATS.items()}
_DTYPES = {marker[0]: np.dtype(f">{code}") for marker, code in _NUMBER_FORMATS.items()}
_SIZES = {marker: each for marker, each in _NUMBERS.items() if marker not in b"dD"}
_STRING, _OBJECT, _OBJECT_END, _ARRAY, _ARRAY_END, _TYPE, _COUNT = b"S{}[]$#"
_LITERALS = {ord("Z"): None, ord("T"): True, ord("F"): False}
_MAX_DEPTH = 32


def read_ubjson(content: bytes) -> Any:
    """Parses UBJSON into dictionaries and lists, with NumPy arrays for numeric data.

    Raises DamagedData if the content is truncated, invalid or nested too deeply.
    """
    try:
        value, end = _read_value(content, 0, 0)
    except IndexError, struct.error:
        raise DamagedData("the file is truncated") from None
    if end < len(content):
        raise DamagedData(f"{len(content) - end} unexpected bytes follow the end of the model")
    return value


# A model has thousands of short arrays, so these make few calls. Each returns the next offset too.
def _read_value(content: bytes, at: int, depth: int) -> tuple[Any, int]:
    if depth > _MAX_DEPTH:
        raise DamagedData(f"the data is nested deeper than {_MAX_DEPTH} levels")
    marker, at = content[at], at + 1
    if marker == _ARRAY:
        if content[at] != _TYPE:
            return _read_list(content, at, depth)
        if (dtype := _DTYPES.get(content[at + 1])) is None or content[at + 2] != _COUNT:
            kind = content[at + 1 : at + 2]
            raise DamagedData(
                f"invalid typed array of {kind!r}: expected a numeric type and a count"
            )
        size, at = _read_size(content, at + 3, dtype.itemsize)
        return np.frombuffer(content, dtype, size, at), at + size * dtype.itemsize
    if marker == _OBJECT:
        return _read_object(content, at, depth)
    if marker == _STRING:
        size, at = _read_size(content, at)
        return content[at : at + size].decode(), at + size
    if number := _NUMBERS.get(marker):
        return number.unpack_from(content, at)[0], at + number.size
    if marker in _LITERALS:
        return _LITERALS[marker], at
    raise DamagedData(f"invalid type marker {content[at - 1 : at]!r} at byte {at - 1}")


def _read_size(content: bytes, at: int, item_bytes: int = 1) -> tuple[int, int]:
    if (number := _SIZES.get(content[at])) is None:
        raise DamagedData(f"{content[at : at + 1]!r} is not a valid size type")
    size, at = number.unpack_from(content, at + 1)[0], at + 1 + number.size
    if not 0 <= size * item_bytes <= len(content) - at:
        needed, left = size * item_bytes, len(content) - at
        raise DamagedData(f"the file is truncated: {needed} bytes needed, {left} left")
    return size, at


def _read_object(content: bytes, at: int, depth: int) -> tuple[dict[str, Any], int]:
    values: dict[str, Any] = {}
    while content[at] != _OBJECT_END:
        size, at = _read_size(content, at)
        if (name := content[at : at + size].decode()) in values:
            raise DamagedData(f"duplicate key {name!r}")
        values[name], at = _read_value(content, at + size, depth + 1)
    return values, at + 1


def _read_list(content: bytes, at: int, depth: int) -> tuple[list[Any], int]:
    size, at = _read_size(content, at + 1) if content[at] == _COUNT else (None, at)
    values: list[Any] = []
    while content[at] != _ARRAY_END if size is None else len(values) < size:
        value, at = _read_value(content, at, depth + 1)
        values.append(value)
    return values, at + (size is None)
