"""Builds the arguments of a batch function, and reads its results.

A container's dtype depends only on the parameter's declaration, never on the values in a batch.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any

from .protocol import TYPE_CODES, element_type
from .values import WrongResult, argument_converter, describe

_NOT_A_TIME = -(2**63)
_MAX_EXACT_FLOAT = 2**53
_LOSSLESS_NUMPY_CODES = {"bool": "?", "int": "bhilqBHI", "float": "efdbhiBHI"}
_SMALL_INTS = ("int8", "int16", "int32", "uint8", "uint16", "uint32")
_LOSSLESS_ARROW_TYPES = {
    "bool": ("bool",),
    "float": ("double", "float", *_SMALL_INTS),
    "int": ("int64", *_SMALL_INTS),
    "str": ("string", "large_string"),
}


def build_argument(column: Any, dtype: str, container: str, accepts_null: bool) -> Any:
    """Converts a list, memoryview or Arrow array to a container that the function may modify."""
    if container == "arrow":
        return _build_arrow(column, dtype)
    if container == "pandas":
        return _build_series(column, dtype, accepts_null)
    if container == "numpy":
        return _build_numpy(column, dtype, accepts_null)
    return _build_list(column, dtype)


def _build_list(column: Any, dtype: str) -> list[Any]:
    if convert := argument_converter(dtype):
        return list(map(convert, column))
    return list(column) if isinstance(column, list) else column.tolist()


def _build_numpy(column: Any, dtype: str, accepts_null: bool) -> Any:
    import numpy as np

    if dtype == "time":
        if isinstance(column, list):
            column = [_NOT_A_TIME if micros is None else micros for micros in column]
        return np.array(column, np.int64).view("M8[us]")
    if dtype == "float" or (dtype in TYPE_CODES and not accepts_null):
        return np.array(column, dtype)
    return np.fromiter(_build_list(column, dtype), object, len(column))


def _build_series(column: Any, dtype: str, accepts_null: bool) -> Any:
    import pandas as pd

    if dtype == "str":
        has_string_type = int(pd.__version__.partition(".")[0]) >= 3
        if has_string_type:
            return pd.Series(pd.array(column, dtype="str"), copy=False)
        return pd.Series(_build_list(column, dtype), dtype=object)
    if accepts_null and dtype in ("bool", "int"):
        return pd.Series(_build_list(column, dtype), dtype="Int64" if dtype == "int" else "boolean")
    values = _build_numpy(column, dtype, accepts_null)
    series = pd.Series(values, dtype=values.dtype, copy=False)
    return series.dt.tz_localize("UTC") if dtype == "time" else series


def _build_arrow(column: Any, dtype: str) -> Any:
    import pyarrow as pa

    if isinstance(column, pa.Array):
        # A copy, because `values` of a sliced list array would expose the other rows.
        return (pa.concat_arrays([column]) if "<" in dtype else column).cast(_arrow_type(dtype))
    return pa.array(_build_list(column, dtype.replace("time", "int")), _arrow_type(dtype))


def _arrow_type(dtype: str) -> Any:
    import pyarrow as pa

    if "<" in dtype:
        item_type = _arrow_type(element_type(dtype))
        return pa.list_(item_type) if dtype.startswith("list") else pa.map_(pa.string(), item_type)
    if dtype == "time":
        return pa.timestamp("us", "UTC")
    return pa.type_for_alias(_LOSSLESS_ARROW_TYPES[dtype][0])


def read_arrow(buffer: Any) -> Any:
    """Returns the array in an IPC buffer, without copying it."""
    import pyarrow as pa

    return pa.ipc.open_stream(pa.py_buffer(buffer)).read_next_batch().column(0)


def write_arrow(array: Any) -> Any:
    """Returns an IPC buffer with one array."""
    import pyarrow as pa

    batch, sink = pa.record_batch([array], [""]), pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, batch.schema) as writer:
        writer.write_batch(batch)
    return sink.getvalue()


def check_shape(result: Any, row_count: int) -> Any:
    """Returns a batch result as a column. Raises WrongResult unless it has one value per row."""
    if isinstance(result, (Iterator, tuple, range)):
        result = list(result)
    elif _is_instance(result, "polars", "Series"):
        result = result.to_arrow()
    elif _is_instance(result, "pyarrow", "ChunkedArray"):
        result = result.combine_chunks()
    is_array = hasattr(result, "tolist") and getattr(result, "ndim", 1) > 0
    if not (is_array or isinstance(result, list)):
        raise WrongResult(f"returned {describe(result)} instead of one value for each row")
    if len(result) != row_count:
        raise WrongResult(f"returned {len(result):,} values for a batch of {row_count:,}")
    # After sort_values() the index identifies the rows, but after table.loc[ids] the position does.
    is_series = row_count > 1 and _is_instance(result, "pandas", "Series")
    if is_series and not result.index.equals(sys.modules["pandas"].RangeIndex(row_count)):
        raise WrongResult(
            "returned a Series whose index differs from its argument's; restore the order with "
            "sort_index(), or use reset_index(drop=True) if the rows are in order"
        )
    return result


def split_fields(result: Any, names: list[str]) -> list[Any] | None:
    """Returns the columns of a table or of a record of columns, or None for a column of records."""
    if _is_instance(result, "pyarrow", "StructArray"):
        result = dict(zip((field.name for field in result.type), result.flatten(), strict=True))
    elif hasattr(result, "_fields") or hasattr(result, "__dataclass_fields__"):
        result = {name: getattr(result, name) for name in names if hasattr(result, name)}
    is_record_array = getattr(getattr(result, "dtype", None), "names", None)
    if not (isinstance(result, dict) or hasattr(result, "columns") or is_record_array):
        return None
    try:
        return [result[name] for name in names]
    except KeyError, ValueError:
        raise WrongResult(f"did not return all of the columns {', '.join(names)}") from None


def result_type(column: Any) -> str:
    """Names the type that a function chose for a result column. A list has its first value's."""
    dtype: Any = getattr(column, "dtype", None)
    if dtype is not None:
        return str(getattr(dtype, "char", dtype))  # without the length of NumPy's strings
    return str(type(column[0]) if isinstance(column, list) else getattr(column, "type", ""))


def result_values(column: Any, dtype: str) -> list[Any]:
    """Converts a result column to a list of values, which still have to be checked."""
    if isinstance(column, list):
        return column
    if hasattr(column, "isna"):
        pairs = zip(column.tolist(), column.isna().tolist(), strict=True)
        values: list[Any] = [None if is_null else value for value, is_null in pairs]
        if dtype == "int" and column.dtype == "float64":
            # One missing value makes pandas turn the whole batch into floats.
            if len(values) > 1 and any(v and abs(v) >= _MAX_EXACT_FLOAT for v in values):
                raise WrongResult('returned large integers as floats; use the dtype "Int64"')
            return [int(value) if _is_exact_integer(value) else value for value in values]
        return values
    if _is_instance(column, "pyarrow", "MapArray"):
        return [None if entries is None else dict(entries) for entries in column.to_pylist()]
    has_times = _is_instance(column, "numpy", "ndarray") and column.dtype.kind in "mM"
    return list(column if has_times else column.tolist())


def result_buffers(column: Any, dtype: str) -> list[Any] | None:
    """Returns the buffers of an array whose type proves all of its values valid, or else None."""
    is_series = _is_instance(column, "pandas", "Series")
    if is_series:
        if isinstance(column.dtype, sys.modules["numpy"].dtype):
            column = column.to_numpy()
        elif hasattr(column.array, "__arrow_array__") and dtype != "float":
            try:
                column = check_shape(column.array.__arrow_array__(), len(column))
            except UnicodeError:
                return None
    if _is_instance(column, "pyarrow", "Array"):
        is_lossless = str(column.type) in _LOSSLESS_ARROW_TYPES.get(dtype, ())
        if is_lossless or (dtype == "list<float>" and column.type == _arrow_type(dtype)):
            return [write_arrow(column.cast(_arrow_type(dtype)))]
    np = sys.modules.get("numpy")
    if np is None or type(column) is not np.ndarray:
        return None
    is_matrix = dtype.startswith("list")
    item_type = element_type(dtype) if is_matrix else dtype
    is_lossless = column.dtype.char in _LOSSLESS_NUMPY_CODES.get(item_type, "")
    if not is_lossless or column.ndim != 1 + is_matrix:
        return None
    values = np.ascontiguousarray(column, TYPE_CODES[item_type]).ravel()
    if is_matrix:
        return [b"", np.full(len(column), column.shape[1], np.int64), b"", values]
    if is_series and dtype == "float" and (nulls := np.isnan(values)).any():
        return [nulls, values]
    return [b"", values]


def _is_exact_integer(value: float | None) -> bool:
    return value is not None and value.is_integer() and abs(value) < _MAX_EXACT_FLOAT


def _is_instance(value: Any, library: str, class_name: str) -> bool:
    """Checks a value's class without importing the library."""
    return isinstance(value, getattr(sys.modules.get(library), class_name, ()))
