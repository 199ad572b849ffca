"""An order-preserving binary encoding of lists and records, which sort lexicographically.

Null is the lowest element, then NaN. Aggregations store lists in this form, so ties need no special
code, and an embedding takes eight bytes per number. Equal lists have equal bytes.

A record is one event of ``last_events``. It is packed like a list whose elements differ in type.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.kinds import FirstLast
from tondo.features.algebra.ranking import DistinctFirstLast
from tondo.features.language.aggregations import Aggregation
from tondo.features.values.dtypes import DType, field_dtypes, is_list

_SIGN_BIT, _MAGNITUDE_MASK = np.uint64(1 << 63), np.uint64((1 << 63) - 1)
_NULL_CODE, _NAN_CODE = 0, 1
"""The encodings of null and NaN, which sort before every other float."""
_NULLABLE_INT = np.dtype([("valid", "u1"), ("number", ">u8")])
_STRING_TAG, _NULL_TAG, _ESCAPED_ZERO_BYTE, _STRING_TERMINATOR = b"\2", b"\1", b"\0\xff", b"\0\1"
"""The first byte of a string and of a null, an escaped zero byte, and the end of an element."""
_INT_PATTERN = b"(%b.{9})"
_FIELD_PATTERNS = {"float": b"(%b.{8})", "str": b"(?>(%b.*?)" + _STRING_TERMINATOR + b")"}
"""Each matches one field of a record. ``%b`` decides whether the group captures it."""
_NULL_INT, _INT_BIAS = bytes(9), (1 << 64) + (1 << 63)
"""A packed integer, with its leading byte, is the integer plus this bias."""
_NULL_FLOAT, _FLOAT = _NULL_CODE.to_bytes(8), struct.Struct(">d")
_INVERTED_BYTES = bytes(range(255, -1, -1))
_BYTES = pa.large_binary()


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
    """Packs lists or records into bytes so that Arrow can sort them. Other arrays are unchanged."""
    if pa.types.is_struct(values.type):
        fields = map(_pack_field_column, values.flatten())
        return pc.binary_join_element_wise(*fields, pa.scalar(b"", _BYTES))
    return pa.array(pack_lists(values), _BYTES) if pa.types.is_list(values.type) else values


def pack_record(values: Sequence[Any], dtypes: Sequence[DType]) -> bytes:
    """Packs one record as ``to_sortable_array`` does. Times are in µs."""
    return b"".join(map(_pack_field, values, dtypes))


def get_field_decoder(dtypes: Sequence[DType], position: int) -> Callable[[bytes], list[Any]]:
    """Returns a function that reads one field from each of some concatenated records."""
    patterns = [
        _FIELD_PATTERNS.get(dtype, _INT_PATTERN) % (b"" if index == position else b"?:")
        for index, dtype in enumerate(dtypes)
    ]
    find_fields = re.compile(b"".join(patterns), re.DOTALL).findall
    decode = _FIELD_DECODERS.get(dtypes[position], _unpack_int_fields)
    return lambda records: decode(find_fields(records))


def get_list_decoder(dtype: DType) -> Callable[[bytes], list[Any]]:
    """Returns the decoder for packed lists of ``dtype``. Timestamps are decoded as µs."""
    return _DECODERS_BY_DTYPE.get(dtype, _unpack_ints)


def _pack_field_column(column: pa.Array) -> pa.Array:
    if pa.types.is_string(column.type):
        escaped = pc.replace_substring(column.cast(_BYTES), b"\0", _ESCAPED_ZERO_BYTE)
        tag, end, empty = (pa.scalar(x, _BYTES) for x in (_STRING_TAG, _STRING_TERMINATOR, b""))
        return pc.binary_join_element_wise(tag, escaped, end, empty).fill_null(_pack_string(None))
    numbers = _pack_floats(column) if pa.types.is_floating(column.type) else _pack_ints(column)
    offsets = np.arange(len(numbers) + 1) * numbers.itemsize
    buffers = [None, pa.py_buffer(offsets), pa.py_buffer(numbers.view(np.uint8))]
    return pa.Array.from_buffers(_BYTES, len(numbers), buffers)


def _pack_field(value: Any, dtype: DType) -> bytes:
    if dtype == "str":
        return _pack_string(value)
    if dtype != "float":
        return _NULL_INT if value is None else (value + _INT_BIAS).to_bytes(9)
    if value is None or value != value:
        return (_NULL_CODE if value is None else _NAN_CODE).to_bytes(8)
    bits = int.from_bytes(_FLOAT.pack(value + 0.0))
    return (bits ^ ((1 << 64) - 1 if bits >> 63 else 1 << 63)).to_bytes(8)


def _pack_string(text: str | None) -> bytes:
    if text is None:
        return _NULL_TAG + _STRING_TERMINATOR
    return _STRING_TAG + text.encode().replace(b"\0", _ESCAPED_ZERO_BYTE) + _STRING_TERMINATOR


def _unpack_strings(data: bytes) -> list[Any]:
    return _unpack_string_fields(data.split(_STRING_TERMINATOR)[:-1])


def _unpack_string_fields(fields: list[bytes]) -> list[Any]:
    return [
        None if text == _NULL_TAG else text[1:].replace(_ESCAPED_ZERO_BYTE, b"\0").decode()
        for text in fields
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


# A request decodes only a few records, for which NumPy's fixed cost would dominate.
def _unpack_float_fields(fields: list[bytes]) -> list[Any]:
    return [
        -_FLOAT.unpack(field)[0]
        if field[0] >> 7
        else (None if field == _NULL_FLOAT else _FLOAT.unpack(field.translate(_INVERTED_BYTES))[0])
        for field in fields
    ]


def _unpack_int_fields(fields: list[bytes]) -> list[Any]:
    return [int.from_bytes(field) - _INT_BIAS if field[0] else None for field in fields]


def _unpack_bool_fields(fields: list[bytes]) -> list[Any]:
    return [field[-1] == 1 if field[0] else None for field in fields]


_FIELD_DECODERS: dict[DType, Callable[[list[bytes]], list[Any]]] = {
    "bool": _unpack_bool_fields,
    "float": _unpack_float_fields,
    "str": _unpack_string_fields,
}
_DECODERS_BY_DTYPE: dict[DType, Callable[[bytes], list[Any]]] = {
    "list<bool>": _unpack_bools,
    "list<float>": _unpack_floats,
    "list<str>": _unpack_strings,
}


def create_first_last(spec: Aggregation, dtype: DType) -> FirstLast:
    """Returns the algebra of ``first`` or ``last``, which unpacks lists and records."""
    if spec.position is not None:
        return FirstLast(spec.kind, spec.k, get_field_decoder(field_dtypes(dtype), spec.position))
    algebra = DistinctFirstLast if spec.is_distinct else FirstLast
    return algebra(spec.kind, spec.k, get_list_decoder(dtype) if is_list(dtype) else None)
