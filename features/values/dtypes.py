"""The feature language's logical types and their Arrow equivalents."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any, get_args, get_origin

import numpy as np
import pyarrow as pa

from tondo.features.errors import BadInput, DefinitionError

DType = str
"""``bool int float str time``, or ``list<T>`` and ``map<str,T>`` of those."""

SCALAR_TYPES: dict[str, pa.DataType] = {
    "bool": pa.bool_(),
    "float": pa.float64(),
    "int": pa.int64(),
    "str": pa.string(),
    "time": pa.timestamp("us", tz="UTC"),
}
LARGE_ID_HINT = "For ids of 2^63 or more, declare the column and its entity as str."
_PYTHON_DTYPES: dict[Any, DType] = {
    bool: "bool",
    float: "float",
    int: "int",
    str: "str",
    datetime: "time",
}


def dtype_of(python_type: Any) -> DType:
    """Converts a Python type to a logical type. Logical type names are returned unchanged.

    Raises DefinitionError for any other type.
    """
    if isinstance(python_type, str) and _is_dtype_name(python_type):
        return python_type
    if get_origin(python_type) is list:
        return f"list<{dtype_of(*get_args(python_type))}>"
    try:
        return _PYTHON_DTYPES[python_type]
    except KeyError, TypeError:
        name = getattr(python_type, "__name__", repr(python_type))
        raise DefinitionError(
            f"unsupported feature type {name}",
            "Use str, int, float, bool or datetime, or a list of one of them, such as list[float].",
        ) from None


def _is_dtype_name(name: str) -> bool:
    """Checks whether ``name`` is a valid logical type name."""
    if name.startswith(("list<", "map<str,")) and name.endswith(">"):
        return _is_dtype_name(element_dtype(name))
    return name in SCALAR_TYPES


def field_dtypes(dtype: DType) -> list[DType]:
    """Returns the types in ``record<a,b,…>``, the input of ``last_events``, or [] for others."""
    return dtype[len("record<") : -1].split(",") if dtype.startswith("record<") else []


def is_list(dtype: DType) -> bool:
    """Whether the type is a list of scalars."""
    return dtype.startswith("list<") and element_dtype(dtype) in SCALAR_TYPES


def element_dtype(dtype: DType) -> DType:
    """Returns a list's element type or a map's value type."""
    return dtype[dtype.index("<") + 1 : -1].removeprefix("str,")


def to_arrow(dtype: DType) -> pa.DataType:
    """Converts a logical type to its Arrow type."""
    if dtype in SCALAR_TYPES:
        return SCALAR_TYPES[dtype]
    element_type = to_arrow(element_dtype(dtype))
    return (
        pa.map_(pa.string(), element_type) if dtype.startswith("map<") else pa.list_(element_type)
    )


def arrow_schema(columns: Mapping[str, DType]) -> pa.Schema:
    """Returns the Arrow schema of columns with these types."""
    return pa.schema((name, to_arrow(dtype)) for name, dtype in columns.items())


def from_arrow(arrow_type: pa.DataType) -> DType:
    """Converts an Arrow type to a logical type.

    Raises BadInput for a timestamp without a time zone and for unsupported types.
    """
    if pa.types.is_timestamp(arrow_type):
        return _timestamp_dtype(arrow_type)
    for accepts, dtype in _ARROW_DTYPES:
        if accepts(arrow_type):
            return dtype
    if pa.types.is_list(arrow_type) or pa.types.is_large_list(arrow_type):
        return f"list<{from_arrow(arrow_type.value_type)}>"
    if pa.types.is_map(arrow_type):
        return f"map<str,{from_arrow(arrow_type.item_type)}>"
    raise BadInput(f"unsupported Arrow type {arrow_type}", "Cast the column to a supported type.")


def _timestamp_dtype(arrow_type: pa.TimestampType) -> DType:
    if arrow_type.tz is None:
        raise BadInput(
            "timestamps must include a time zone",
            "Convert the column to a timezone-aware UTC timestamp.",
        )
    return "time"


def as_dtype(array: pa.Array | pa.ChunkedArray, dtype: DType) -> pa.Array:
    """Casts an array to the Arrow type for ``dtype``, rounding nanoseconds down to µs.

    Unsigned 64-bit integers, which hashed ids are, can be ``str``: ``int`` holds only half of them.
    Raises BadInput if the array has another logical type, or integers beyond 64 bits.
    """
    if isinstance(array, pa.ChunkedArray):
        array = array.chunk(0) if array.num_chunks == 1 else array.combine_chunks()
    if array.type == to_arrow(dtype):
        return array
    if from_arrow(array.type) != dtype and (array.type, dtype) != (pa.uint64(), "str"):
        raise BadInput(
            f"expected type {dtype}, got {array.type}",
            "Cast the column; values are never cast silently.",
        )
    if dtype == "time" and array.type.unit == "ns":
        array = _floor_to_micros(array)
    try:
        return array.cast(to_arrow(dtype))
    except pa.ArrowInvalid as error:
        hint = LARGE_ID_HINT if array.type == pa.uint64() else "Cast the column."
        raise BadInput(f"cannot convert values to {dtype}: {error}", hint) from None


def as_list(array: pa.Array | pa.ChunkedArray) -> list[Any]:
    """Converts an array to a Python list, with a fast path for numbers without nulls."""
    is_number = pa.types.is_integer(array.type) or pa.types.is_floating(array.type)
    if is_number and not array.null_count:
        return list(array.to_numpy().tolist())
    return list(array.to_pylist())


def _floor_to_micros(array: pa.Array) -> pa.Array:
    nanoseconds = array.cast(pa.int64())
    microseconds = np.floor_divide(nanoseconds.fill_null(0).to_numpy(zero_copy_only=False), 1_000)
    null_mask = nanoseconds.is_null().to_numpy(zero_copy_only=False)
    return pa.array(microseconds, mask=null_mask).cast(SCALAR_TYPES["time"])


def _is_string_dictionary(arrow_type: pa.DataType) -> bool:
    return pa.types.is_dictionary(arrow_type) and from_arrow(arrow_type.value_type) == "str"


_ARROW_DTYPES = (
    (pa.types.is_boolean, "bool"),
    (pa.types.is_integer, "int"),
    (pa.types.is_floating, "float"),
    (pa.types.is_string, "str"),
    (pa.types.is_large_string, "str"),
    (pa.types.is_string_view, "str"),
    (_is_string_dictionary, "str"),
)
