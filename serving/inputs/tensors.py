"""Reads tensors of the Open Inference Protocol: JSON or raw little-endian bytes."""

from __future__ import annotations

import math
import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from tondo.features.errors import BadInput
from tondo.serving.errors import TooLarge
from tondo.serving.inputs.body import MAX_ROWS
from tondo.serving.inputs.fields import suggest_names

DATATYPES: Mapping[str, np.dtype[Any]] = {
    "BOOL": np.dtype("?"),
    **{f"INT{8 * size}": np.dtype(f"<i{size}") for size in (1, 2, 4, 8)},
    **{f"UINT{8 * size}": np.dtype(f"<u{size}") for size in (1, 2, 4, 8)},
    **{f"FP{8 * size}": np.dtype(f"<f{size}") for size in (2, 4, 8)},
}
"""The numeric datatypes."""
STRING_DATATYPE = "BYTES"
"""The string datatype. In binary form, each UTF-8 string has a 4-byte length prefix."""
_MAX_RANK = 8
_LENGTH_PREFIX = struct.Struct("<I")
_NUMERIC_TYPES = {int, float, bool, type(None)}


@dataclass(frozen=True, slots=True)
class Tensor:
    """A named array; ``values`` has the tensor's shape and the datatype's dtype.

    Strings are stored as objects: ``str``, or None if missing.
    """

    name: str
    datatype: str
    values: NDArray[Any]
    parameters: Mapping[str, object] = field(default_factory=dict)


class RawBytes:
    """A cursor over the binary tensor data that follows the JSON in a request body."""

    def __init__(self, content: memoryview) -> None:
        self._content = content
        self._offset = 0

    def take(self, size: int, name: str) -> memoryview:
        """Consumes the next ``size`` bytes. Raises BadInput if the data is truncated."""
        chunk = self._content[self._offset : self._offset + size]
        if len(chunk) < size:
            raise BadInput(
                f"input {name!r} needs {size:,} bytes, but only {len(chunk):,} are left",
                "Set binary_data_size to the number of bytes after the JSON.",
            )
        self._offset += size
        return chunk

    def end(self) -> None:
        """Raises BadInput if any bytes remain unread."""
        unread_bytes = len(self._content) - self._offset
        if unread_bytes:
            raise BadInput(
                f"{unread_bytes:,} unexpected bytes after the last tensor",
                "Set binary_data_size for each binary input.",
            )


def read_tensor(tensor: object, cursor: RawBytes) -> Tensor:
    """Parses one tensor from a request's ``inputs``. Raises BadInput if it is invalid."""
    if not isinstance(tensor, dict) or not isinstance(tensor.get("name"), str):
        raise BadInput(
            "each input must be an object with a name", 'Send {"name": …, "datatype": …}.'
        )
    name, datatype = tensor["name"], tensor.get("datatype")
    if not isinstance(datatype, str) or (datatype not in DATATYPES and datatype != STRING_DATATYPE):
        raise BadInput(
            f"input {name!r} has unknown datatype {datatype!r}",
            suggest_names(str(datatype), [*DATATYPES, STRING_DATATYPE]),
        )
    shape = _parse_shape(name, tensor.get("shape"))
    parameters = tensor["parameters"] if isinstance(tensor.get("parameters"), dict) else {}
    size = parameters.get("binary_data_size")
    if datatype == STRING_DATATYPE:
        strings = (
            tensor.get("data") if size is None else _unpack_strings(name, shape[0], size, cursor)
        )
        return Tensor(name, datatype, _from_strings(name, shape, strings))
    if size is not None:
        return Tensor(
            name, datatype, _from_bytes(name, DATATYPES[datatype], shape, size, cursor), parameters
        )
    if "data" not in tensor:
        raise BadInput(f"input {name!r} has no data", "Send data, or binary_data_size and bytes.")
    return Tensor(name, datatype, _from_json(name, datatype, shape, tensor["data"]), parameters)


def text_array(strings: Sequence[object]) -> NDArray[np.object_]:
    """Returns an object array of strings, so that NumPy does not pad them to one width."""
    array = np.empty(len(strings), object)
    array[:] = strings
    return array


def tensor_to_bytes(tensor: Tensor) -> bytes:
    """Serializes a tensor's values. Null strings are encoded as empty strings."""
    if tensor.datatype != STRING_DATATYPE:
        return tensor.values.tobytes()
    byte_strings = ((text or "").encode() for text in tensor.values.ravel())
    return b"".join(
        part for text in byte_strings for part in (_LENGTH_PREFIX.pack(len(text)), text)
    )


def _unpack_strings(name: str, rows: int, size: object, cursor: RawBytes) -> list[bytes]:
    if type(size) is not int or size < 0:
        raise BadInput(f"input {name!r} has invalid binary_data_size {size!r}")
    content, offset = cursor.take(size, name), 0
    strings: list[bytes] = []
    while offset + _LENGTH_PREFIX.size <= size and len(strings) < rows:
        start = offset + _LENGTH_PREFIX.size
        offset = start + _LENGTH_PREFIX.unpack_from(content, offset)[0]
        strings.append(bytes(content[start:offset]))
    if offset != size:
        raise BadInput(
            f"input {name!r}: cannot parse {size:,} bytes as {rows:,} length-prefixed strings",
            "Prefix each string with its length as a 4-byte little-endian integer.",
        )
    return strings


def _from_strings(name: str, shape: tuple[int, ...], data: object) -> NDArray[np.object_]:
    """Converts data with one string per row to an object array."""
    if math.prod(shape) != shape[0]:
        raise BadInput(
            f"input {name!r} has invalid shape {[*shape]} for strings ({STRING_DATATYPE})",
            "Send one tensor of the shape [rows] for each string column.",
        )
    rows = data if isinstance(data, list) else [data]
    rows = [row[0] if isinstance(row, list) and len(row) == 1 else row for row in rows]
    try:
        strings = [row.decode() if isinstance(row, bytes) else row for row in rows]
    except UnicodeDecodeError:
        raise BadInput(
            f"input {name!r} has strings that are not UTF-8", "Encode binary data as base64."
        ) from None
    if len(strings) != shape[0] or not set(map(type, strings)) <= {str, type(None)}:
        raise BadInput(
            f"input {name!r} must contain exactly {shape[0]:,} strings",
            "Send one string or null per row.",
        )
    return text_array(strings).reshape(shape)


def _parse_shape(name: str, shape: Any) -> tuple[int, ...]:
    is_valid = isinstance(shape, list) and 0 < len(shape) <= _MAX_RANK
    if not is_valid or not all(type(size) is int and size > 0 for size in shape):
        raise BadInput(
            f"input {name!r} has invalid shape {shape!r}",
            "Send positive dimensions, such as [3, 5].",
        )
    if shape[0] > MAX_ROWS:
        raise TooLarge(
            f"the input is too large: {shape[0]} rows", f"Send at most {MAX_ROWS} at a time."
        )
    return tuple(shape)


def _from_bytes(
    name: str, dtype: np.dtype[Any], shape: tuple[int, ...], size: object, cursor: RawBytes
) -> NDArray[Any]:
    expected_size = math.prod(shape) * dtype.itemsize
    if type(size) is not int or size != expected_size:
        raise BadInput(
            f"input {name!r} has binary_data_size {size!r}, but its shape needs "
            f"{expected_size:,} bytes"
        )
    return np.frombuffer(cursor.take(expected_size, name), dtype).reshape(shape)


def _from_json(name: str, datatype: str, shape: tuple[int, ...], data: object) -> NDArray[Any]:
    """Converts nested or flat row-major data to an array. Null becomes NaN for float types."""
    if not isinstance(data, list):
        raise BadInput(f"input {name!r}: data must be a list")
    _reject_strings(name, data)
    try:
        values = np.array(data)
        if values.dtype == object:
            values = np.array(data, np.float64)  # there are nulls
    except ValueError, TypeError, OverflowError:
        raise BadInput(
            f"input {name!r}: data must contain only numbers, in rows of equal length"
        ) from None
    if values.dtype.kind == "f" and DATATYPES[datatype].kind in "iu":
        # NumPy converts integers to floats if some are below 2**63 and others are not.
        values = _restore_exact_integers(data, values)
    if values.ndim > 1 and values.shape != shape:
        raise BadInput(f"input {name!r} has data of shape {[*values.shape]}, not {[*shape]}")
    if values.size != math.prod(shape):
        raise BadInput(
            f"input {name!r} has {values.size} values, which do not fit shape {[*shape]}"
        )
    return _cast(name, datatype, values).reshape(shape)


def _reject_strings(name: str, data: list[Any]) -> None:
    """Rejects strings, which NumPy would pad to the length of the longest value.

    ``sum`` fails on non-numbers and is five times faster than checking each type.
    """
    try:
        for row in data if data and type(data[0]) is list else (data,):
            sum(row)
    except TypeError, OverflowError:
        if not _collect_types(data, _MAX_RANK) <= _NUMERIC_TYPES:
            raise BadInput(f"input {name!r}: data must contain only numbers") from None


def _collect_types(data: list[Any], depth: int) -> set[type]:
    """Returns the set of value types, recursing into nested lists up to ``depth``."""
    kinds = set(map(type, data))
    if depth > 1 and list in kinds:
        nested_types = (_collect_types(item, depth - 1) for item in data if type(item) is list)
        kinds = (kinds - {list}).union(*nested_types)
    return kinds


def _restore_exact_integers(data: list[object], values: NDArray[Any]) -> NDArray[Any]:
    exact_values = np.array(data, object)
    return exact_values if all(type(value) is int for value in exact_values.flat) else values


def _cast(name: str, datatype: str, values: NDArray[Any]) -> NDArray[Any]:
    dtype = DATATYPES[datatype]
    if values.size and not _fits_dtype(values, dtype):
        raise BadInput(
            f"input {name!r}: data contains values that do not fit in {datatype}",
            "Use a datatype that can represent all values.",
        )
    with np.errstate(over="ignore"):
        return values.astype(dtype)


def _fits_dtype(values: NDArray[Any], dtype: np.dtype[Any]) -> bool:
    if dtype.kind == "b" or values.dtype.kind == "b":
        return values.dtype.kind == dtype.kind
    if dtype.kind == "f":
        return values.dtype.kind in "iuf"
    bounds = np.iinfo(dtype)
    return values.dtype.kind in "iuO" and bool(
        values.min() >= bounds.min and values.max() <= bounds.max
    )
