"""Losslessly converts in-memory columns to Arrow.

Arrow's type inference is used only for homogeneous values. On mixed values it treats naive
timestamps as UTC, truncates timestamps to dates, and interprets numbers as timestamps.
"""

from __future__ import annotations

import reprlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.durations import Duration, ScaledDuration
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.findings.reporting import report_findings
from tondo.features.frames.values import (
    PLAIN_TYPES,
    classify_value,
    is_library_instance,
    is_nan,
    python_value,
    value_to_string,
)
from tondo.features.language.units.quantities import has_microsecond_suffix

CONVERSION_ERRORS = (TypeError, ValueError, OverflowError, NotImplementedError, pa.ArrowException)
"""The exceptions that Arrow raises for values it cannot convert."""
_NUMERIC_KINDS = frozenset({"int", "float"})
_TIME_KINDS = frozenset({"time", "local time", "date", "text"})
_short_repr = reprlib.Repr()
_short_repr.maxstring = _short_repr.maxother = 80


@dataclass(frozen=True, slots=True)
class FrameColumn:
    """An in-memory column converted to Arrow.

    Attributes:
        values: The array to return to the caller.
        stored: The values in a Parquet-compatible type.
        is_text_copy: Whether the values were stringified because no Arrow type fits.
        problem: The error to raise if a feature reads this column.
        pandas_type: The name of the original nullable pandas dtype, if any.
        was_view: Whether the original column used Arrow's ``string_view``.
        header: The caller's name for a column that had none, and so got one such as ``unnamed_1``.
    """

    name: str
    values: Any
    stored: Any
    is_text_copy: bool = False
    problem: BadInput | None = None
    pandas_type: str = ""
    was_view: bool = False
    header: str | None = None


def read_column(name: str, values: Any) -> FrameColumn:
    """Converts a pandas or Polars series, an Arrow or NumPy array, or any other collection."""
    if is_library_instance("pandas", values, "Series", "Index", "ExtensionArray"):
        return _from_pandas(name, values)
    if is_library_instance("polars", values, "Series"):
        return _from_polars(name, values)
    if isinstance(values, pa.Array | pa.ChunkedArray):
        return _from_arrow(name, values)
    if isinstance(values, np.ndarray) and values.dtype.kind != "O":
        with suppress(*CONVERSION_ERRORS):
            return _from_arrow(name, pa.array(values))
    return _from_python(name, list(values))


def _from_pandas(name: str, series: Any) -> FrameColumn:
    dtype = series.dtype
    if is_library_instance("pandas", dtype, "SparseDtype"):
        return _from_pandas(name, _underlying_array(series).astype(object))
    if is_library_instance("pandas", dtype, "CategoricalDtype"):
        return _from_categorical(name, _underlying_array(series))
    if dtype.name != "object":
        with suppress(*CONVERSION_ERRORS):
            column = _from_arrow(name, pa.array(series, from_pandas=True))
            return replace(column, pandas_type=_nullable_type(dtype))
    return _from_python(name, [None if is_nan(value) else value for value in series.tolist()])


def _underlying_array(series: Any) -> Any:
    return getattr(series, "array", series)


def _nullable_type(dtype: Any) -> str:
    """Returns the name of a dtype such as Int64, or "" if it cannot round-trip via Arrow."""
    with suppress(*CONVERSION_ERRORS):
        if hasattr(dtype, "__from_arrow__") and dtype.construct_from_string(str(dtype)) == dtype:
            return str(dtype)
    return ""


def _from_categorical(name: str, categorical: Any) -> FrameColumn:
    categories = _from_pandas(name, categorical.categories)
    if categories.is_text_copy:  # the values in use may still have one type
        return _from_pandas(name, categorical.astype(object))
    codes = pa.array(categorical.codes, mask=categorical.codes < 0)
    labels = categories.values
    if isinstance(labels.type, pa.BaseExtensionType):
        labels = categories.stored  # pandas cannot restore categories of intervals from Arrow
    if isinstance(labels, pa.ChunkedArray):
        labels = labels.combine_chunks()
    return _from_arrow(
        name, pa.DictionaryArray.from_arrays(codes, labels, ordered=bool(categorical.ordered))
    )


def _from_polars(name: str, series: Any) -> FrameColumn:
    # Polars exports objects as their memory addresses, and 128-bit integers in a private format.
    if any(word in str(series.dtype.base_type()) for word in ("Object", "Int128")):
        return _from_python(name, series.to_list())
    try:
        column = _from_arrow(name, series.to_arrow())
        return replace(column, was_view=is_library_instance("polars", series.dtype, "String"))
    except CONVERSION_ERRORS:
        return _from_python(name, series.to_list())


def _from_arrow(name: str, values: Any) -> FrameColumn:
    if pa.types.is_run_end_encoded(values.type):
        values = pc.run_end_decode(values)
    if getattr(values.type, "extension_name", "") in ("pandas.period", "pandas.interval"):
        strings = _to_strings(values.type.to_pandas_dtype().__from_arrow__(values).tolist())
        return FrameColumn(name, values, strings)
    was_string_view = pa.types.is_string_view(values.type)
    try:
        values = _cast(values, _replace_view_types(values.type))
        stored_values = _cast(values, _stored_type(values.type))
        if not pa.types.is_primitive(stored_values.type) or pa.types.is_interval(
            stored_values.type
        ):
            pq.write_table(pa.table({name: stored_values[:1]}), pa.BufferOutputStream())
    except CONVERSION_ERRORS:
        message = f"column {name!r} has unsupported type {values.type}"
        conversion_error = BadInput(
            message, "Convert the column to a numeric, string or timestamp type."
        )
        return FrameColumn(name, values, _to_strings(values.to_pylist()), problem=conversion_error)
    return FrameColumn(name, values, stored_values, was_view=was_string_view)


def _cast(values: Any, arrow_type: pa.DataType) -> Any:
    return values if values.type == arrow_type else values.cast(arrow_type)


def _replace_view_types(arrow_type: pa.DataType) -> pa.DataType:
    """Replaces string and binary view types, which many Arrow functions don't support."""
    if pa.types.is_string_view(arrow_type):
        return pa.large_string()
    if pa.types.is_binary_view(arrow_type):
        return pa.large_binary()
    if pa.types.is_dictionary(arrow_type):
        return pa.dictionary(
            arrow_type.index_type, _replace_view_types(arrow_type.value_type), arrow_type.ordered
        )
    return _map_child_types(arrow_type, _replace_view_types)


def _stored_type(arrow_type: pa.DataType) -> pa.DataType:
    """Replaces types that Parquet cannot round-trip: most dictionaries and fixed-size lists."""
    if pa.types.is_dictionary(arrow_type):
        is_text = arrow_type.value_type in (pa.string(), pa.large_string())
        return arrow_type if is_text else _stored_type(arrow_type.value_type)
    if pa.types.is_fixed_size_list(arrow_type):
        arrow_type = pa.list_(arrow_type.value_field)
    return _map_child_types(arrow_type, _stored_child_type)


def _stored_child_type(arrow_type: pa.DataType) -> pa.DataType:
    return _stored_type(arrow_type.value_type if pa.types.is_dictionary(arrow_type) else arrow_type)


def _map_child_types(
    arrow_type: pa.DataType, convert: Callable[[pa.DataType], pa.DataType]
) -> pa.DataType:
    """Applies ``convert`` to the child types of a list or struct type."""
    if pa.types.is_struct(arrow_type):
        return pa.struct([field.with_type(convert(field.type)) for field in arrow_type])
    if pa.types.is_list(arrow_type) or pa.types.is_large_list(arrow_type):
        list_type = pa.list_ if pa.types.is_list(arrow_type) else pa.large_list
        return list_type(arrow_type.value_field.with_type(convert(arrow_type.value_type)))
    return arrow_type


def _from_python(name: str, values: list[Any]) -> FrameColumn:
    types = set(map(type, values)) - {type(None)}
    if len(types) <= 1 and types <= {*PLAIN_TYPES, list, np.ndarray}:  # the usual case, and fast
        with suppress(*CONVERSION_ERRORS):
            return _from_arrow(name, pa.array(values))
    if types & {Duration, ScaledDuration} and not has_microsecond_suffix(name):
        message = f"column {name!r} contains durations, which are converted to microseconds"
        hint = "To use another unit, divide by that unit, as in days(7) / seconds(1)."
        report_findings([Finding("converted-values", message, hint, name)])
    values = [python_value(value) for value in values]
    kinds = _value_kinds(values)
    if not kinds <= _NUMERIC_KINDS:
        values = [None if is_nan(value) else value for value in values]
    if (array := _try_to_array(values, kinds)) is not None:
        return _from_arrow(name, array)
    strings = _to_strings(values)
    # Text in ISO 8601 says for each time whether it has a zone, so features can read it.
    is_readable = len(kinds) > 1 and kinds <= _TIME_KINDS
    conversion_error = None if is_readable else _conversion_error(name, values)
    return FrameColumn(name, strings, strings, is_text_copy=True, problem=conversion_error)


def _value_kinds(values: Sequence[Any]) -> set[str]:
    return {classify_value(value) for value in values if value is not None and not is_nan(value)}


def _try_to_array(values: Sequence[Any], kinds: set[str]) -> pa.Array | None:
    """Converts values to an Arrow array, or returns None if they have no common type."""
    for convert in _candidate_converters(kinds):
        with suppress(*CONVERSION_ERRORS):
            return convert(values)
    return None


def _candidate_converters(kinds: set[str]) -> list[Callable[[Sequence[Any]], pa.Array]]:
    """Returns candidate converters for these value kinds, least lossy first."""
    nan_as_null = partial(pa.array, from_pandas=True)
    if kinds == {"int"}:
        return [pa.array, nan_as_null, partial(nan_as_null, type=pa.uint64())]
    if kinds <= _NUMERIC_KINDS:
        return [pa.array]
    if kinds <= {"decimal", *_NUMERIC_KINDS}:
        as_floats = _elementwise_converter(
            lambda number: number if isinstance(number, int) else float(number)
        )
        return [as_floats] if "float" in kinds else [pa.array, as_floats]
    if kinds == {"uuid"}:
        return [_elementwise_converter(lambda uuid: uuid.bytes, pa.uuid())]
    if kinds == {"uuid", "text"}:
        return [_elementwise_converter(str)]
    if kinds == {"time"}:  # Arrow has no name for some zones
        return [pa.array, _elementwise_converter(lambda timestamp: timestamp.astimezone(UTC))]
    return [pa.array, nan_as_null] if len(kinds) == 1 else []


def _elementwise_converter(
    convert: Callable[[Any], Any], arrow_type: pa.DataType | None = None
) -> Callable[[Sequence[Any]], pa.Array]:
    return lambda values: pa.array([None if v is None else convert(v) for v in values], arrow_type)


def _to_strings(values: Sequence[Any]) -> pa.Array:
    python_values = (None if is_nan(value) else python_value(value) for value in values)
    return pa.array(map(value_to_string, python_values), pa.string())


def _conversion_error(name: str, values: Sequence[Any]) -> BadInput:
    """Builds the error for the first incompatible value, which is found by bisection."""
    low, high = 0, len(values)
    while high - low > 1:
        middle = (low + high) // 2
        if _try_to_array(values[:middle], _value_kinds(values[:middle])) is None:
            high = middle
        else:
            low = middle
    value = values[high - 1]
    prefix = f"column {name!r}, row {high}: {_short_repr.repr(value)}"
    if _try_to_array([value], _value_kinds([value])) is None:
        hint = "Use valid Unicode strings, timestamps, or numbers of at most 64 bits."
        return BadInput(f"{prefix} is not a supported value", hint)
    first_value = next(each for each in values if each is not None and not is_nan(each))
    return BadInput(
        f"{prefix} has a different type from earlier values, "
        f"such as {_short_repr.repr(first_value)}",
        "Use one type for the whole column, and None for missing values.",
    )
