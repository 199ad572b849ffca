"""An order-preserving binary encoding of lists, which sort lexicographically.

Null is the lowest element, then NaN. Aggregations store lists in this form, so ties need no special
code, and an embedding takes eight bytes per number. Equal lists have equal bytes.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.values.dtypes import DType

_SIGN_BIT, _MAGNITUDE_MASK = np.uint64(1 << 63), np.uint64((1 << 63) - 1)
_NULL_CODE, _NAN_CODE = 0, 1
"""The encodings of null and NaN, which sort before every other float."""
_NULLABLE_INT = np.dtype([("valid", "u1"), ("number", ">u8")])
_STRING_TAG, _NULL_TAG, _ESCAPED_ZERO_BYTE, _STRING_TERMINATOR = b"\2", b"\1", b"\0\xff", b"\0\1"
"""The first byte of a string and of a null, an escaped zero byte, and the end of an element."""


def pack_lists(lists: pa.Array) -> list[bytes | None]:
    """Encodes each list as order-preserving bytes. Null lists become None."""
    sizes = pc.list_value_length(lists).fill_null(0).to_numpy(zero_copy_only=False)
    offsets = np.concatenate([[0], np.cumsum(sizes, dtype=np.int64)])
    items = lists.flatten()
    if pa.types.is_string(items.type):
        strings = [_pack_string(text) for text in items.to_pylist()]
        encodings = [b"".join(strings[start:end]) for start, end in pairwise(offsets.tolist())]
    else:
        numbers = _pack_floats(items) if pa.types.is_floating(items.type) else _pack_ints(items)
        data, width = numbers.tobytes(), numbers.itemsize
        encodings = [data[start:end] for start, end in pairwise((offsets * width).tolist())]
    validity = lists.is_valid().to_pylist()
    return [
        encoding if is_valid else None
        for encoding, is_valid in zip(encodings, validity, strict=True)
    ]


def to_sortable_array(values: pa.Array) -> pa.Array:
    """Packs a list array into bytes so that Arrow can sort it. Other arrays are unchanged."""
    return (
        pa.array(pack_lists(values), pa.large_binary()) if pa.types.is_list(values.type) else values
    )


def get_list_decoder(dtype: DType) -> Callable[[bytes], list[Any]]:
    """Returns the decoder for packed lists of ``dtype``. Timestamps are decoded as µs."""
    return _DECODERS_BY_DTYPE.get(dtype, _unpack_ints)


def _pack_string(text: str | None) -> bytes:
    if text is None:
        return _NULL_TAG + _STRING_TERMINATOR
    return _STRING_TAG + text.encode().replace(b"\0", _ESCAPED_ZERO_BYTE) + _STRING_TERMINATOR


def _unpack_strings(data: bytes) -> list[Any]:
    encoded_strings = data.split(_STRING_TERMINATOR)[:-1]
    return [
        None if text == _NULL_TAG else text[1:].replace(_ESCAPED_ZERO_BYTE, b"\0").decode()
        for text in encoded_strings
    ]


def _pack_floats(items: pa.Array) -> npt.NDArray[Any]:
    """Encodes floats as order-preserving unsigned integers, normalizing −0.0 to 0.0."""
    values = items.fill_null(0.0).to_numpy(zero_copy_only=False) + 0.0
    bits = values.view(np.uint64)
    encodings: npt.NDArray[Any] = np.where(bits & _SIGN_BIT, ~bits, bits | _SIGN_BIT).astype(">u8")
    encodings[np.isnan(values)] = _NAN_CODE
    encodings[items.is_null().to_numpy(zero_copy_only=False)] = _NULL_CODE
    return encodings


def _unpack_floats(data: bytes) -> list[Any]:
    encodings = np.frombuffer(data, ">u8").astype(np.uint64)
    values: list[Any] = (
        np.where(encodings & _SIGN_BIT, encodings & _MAGNITUDE_MASK, ~encodings)
        .view(np.float64)
        .tolist()
    )
    for index in np.flatnonzero(encodings == _NULL_CODE).tolist():
        values[index] = None
    return values


def _pack_ints(items: pa.Array) -> npt.NDArray[Any]:
    """Packs integers, times and booleans; a leading byte distinguishes null from numbers."""
    encodings = np.zeros(len(items), dtype=_NULLABLE_INT)
    is_valid = items.is_valid().to_numpy(zero_copy_only=False)
    numbers = items.cast(pa.int64()).fill_null(0).to_numpy(zero_copy_only=False)
    encodings["valid"] = is_valid
    encodings["number"] = np.where(is_valid, numbers.view(np.uint64) ^ _SIGN_BIT, 0)
    return encodings


def _unpack_ints(data: bytes) -> list[Any]:
    encodings = np.frombuffer(data, _NULLABLE_INT)
    numbers = (encodings["number"].astype(np.uint64) ^ _SIGN_BIT).view(np.int64).tolist()
    return [
        number if is_valid else None
        for number, is_valid in zip(numbers, encodings["valid"].tolist(), strict=True)
    ]


def _unpack_bools(data: bytes) -> list[Any]:
    return [None if number is None else bool(number) for number in _unpack_ints(data)]


_DECODERS_BY_DTYPE: dict[DType, Callable[[bytes], list[Any]]] = {
    "list<bool>": _unpack_bools,
    "list<float>": _unpack_floats,
    "list<str>": _unpack_strings,
}
