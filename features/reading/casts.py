"""Casts columns to logical types, using the same rules for every file format.

A value is converted if it has exactly one meaning in the declared type; otherwise it is rejected.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.reading.cells import apply_read_as, strip_unit
from tondo.features.reading.column import BadColumn, ColumnContext
from tondo.features.reading.numbers import HINTS_BY_DTYPE, parse_bools, parse_floats, parse_ints
from tondo.features.reading.times import (
    clamp_to_calendar,
    times_from_dates,
    times_from_local,
    times_from_numbers,
    times_from_text,
)
from tondo.features.values.dtypes import DType, as_dtype, element_dtype, to_arrow
from tondo.features.values.integers import INT_MAX

CastFunction = Callable[[ColumnContext, pa.Array], pa.Array]
_MAX_EXACT_INT_BY_BITS = {16: 2**11, 32: 2**24, 64: 2**53}


def cast_column(
    column: ColumnContext, values: pa.Array | pa.ChunkedArray | list[Any], dtype: DType
) -> Any:
    """Casts values to a logical type. Raises BadColumn for the first invalid value.

    ``values`` is an Arrow array or a list of JSON values.
    """
    typed_values = _convert(column, apply_read_as(column, values), dtype)
    return clamp_to_calendar(column, typed_values) if dtype == "time" else typed_values


def _convert(column: ColumnContext, values: Any, dtype: DType) -> pa.Array:
    if isinstance(values, list):
        return _cast_json(column, values, dtype)
    if isinstance(values, pa.ChunkedArray):
        values = values.combine_chunks()
    if values.type == to_arrow(dtype):
        return values
    if pa.types.is_dictionary(values.type):
        values = values.dictionary_decode()
    kind = arrow_type_kind(values.type)
    # The type of a column without values means nothing: pandas makes it float, whatever it is.
    # Without any rows, the type is checked, which is how a plan finds changes in external tables.
    if kind == "null" or pc.all(values.is_null(nan_is_null=dtype != "float"), min_count=1).as_py():
        return pa.nulls(len(values), to_arrow(dtype))
    if "<" in dtype:
        return _cast_nested(column, values, dtype, kind)
    if (values.type, dtype) == (pa.uint64(), "str"):
        return as_dtype(values, dtype)
    cast = CASTS.get((kind, dtype))
    if cast is None:
        hint = "Cast the column to the declared type, or correct the source's schema."
        if (kind, dtype) == ("float", "str"):
            hint = (
                "If these are ids that became floats, read them as strings, or declare them as "
                "int if they have at most 15 digits."
            )
        if pa.types.is_duration(values.type):
            hint = "Convert the column to seconds. In pandas, use .dt.total_seconds()."
        raise column.column_error(f" has type {values.type}, but the source declares {dtype}", hint)
    return cast(column, values)


def arrow_type_kind(arrow_type: pa.DataType) -> str:
    """Returns an Arrow type's kind as used in ``CASTS``, falling back to the type's name."""
    kinds = (
        kind
        for kind, predicates in _PREDICATES_BY_KIND.items()
        if any(predicate(arrow_type) for predicate in predicates)
    )
    return next(kinds, str(arrow_type))


def _cast_directly(column: ColumnContext, values: pa.Array, dtype: DType) -> pa.Array:
    try:
        return as_dtype(values, dtype)
    except BadInput as error:
        hint = error.hint if values.type == pa.uint64() else HINTS_BY_DTYPE[dtype]
        raise column.column_error(f": {error.what}", hint) from None


def _parse_floats(column: ColumnContext, values: pa.Array) -> pa.Array:
    """Parses floats after stripping the column's unit symbol. 12% becomes 0.12."""
    strings, unit = pc.cast(values, pa.string()), (column.format.units or {}).get(column.name)
    if unit is None:
        return parse_floats(column, strings)
    numbers = parse_floats(column, strip_unit(strings, unit))
    if unit != "%":
        return numbers
    # Moving the decimal point gives the float that the fraction would have; dividing does not.
    number_strings = pc.cast(numbers, pa.string())
    is_plain_decimal = pc.match_substring_regex(number_strings, r"^-?[\d.]+$")
    scaled_strings = pc.binary_join_element_wise(
        pc.if_else(is_plain_decimal, number_strings, "0"), "e-2", ""
    )
    fractions = pc.if_else(
        is_plain_decimal, pc.cast(scaled_strings, pa.float64()), pc.divide(numbers, 100.0)
    )
    return pc.if_else(pc.match_substring(strings, "%"), fractions, numbers)


def _parse_ints(column: ColumnContext, values: pa.Array) -> pa.Array:
    strings, unit = pc.cast(values, pa.string()), (column.format.units or {}).get(column.name)
    if unit == "%":
        raise column.column_error(
            " contains percentages, so it cannot be read as int", "Declare the column as float."
        )
    return parse_ints(column, strings if unit is None else strip_unit(strings, unit))


def _ints_as_floats(column: ColumnContext, numbers: pa.Array) -> pa.Array:
    try:
        return pc.cast(numbers, pa.float64())
    except pa.ArrowInvalid:
        bad_row = column.find_first_invalid(numbers, lambda subset: pc.cast(subset, pa.float64()))
    reason = "is too large for a float to represent exactly"
    raise column.value_error(
        bad_row, numbers[bad_row].as_py(), reason, "Declare the column as int."
    )


def _floats_as_ints(column: ColumnContext, numbers: pa.Array) -> pa.Array:
    """Casts integral floats to int64. Integer columns with nulls are often stored as floats."""
    bit_width, numbers = numbers.type.bit_width, _nan_as_null(numbers)
    is_rounded = pc.greater_equal(pc.abs(numbers), float(_MAX_EXACT_INT_BY_BITS[bit_width]))
    if (bad_row := pc.index(is_rounded, True).as_py()) >= 0:
        reason = f"is too large to be an exact integer in a {bit_width}-bit float"
        hint = (
            "Load the column as integers or strings (in pandas, pass dtype='Int64' or dtype=str)."
        )
        raise column.value_error(bad_row, numbers[bad_row].as_py(), reason, hint)
    bad_row = pc.index(pc.equal(pc.floor(numbers), numbers), False).as_py()
    if bad_row >= 0:
        raise column.value_error(
            bad_row, numbers[bad_row].as_py(), "is not int", HINTS_BY_DTYPE["int"]
        )
    return pc.cast(numbers, pa.int64())


def _ints_as_bools(column: ColumnContext, numbers: pa.Array) -> pa.Array:
    non_null_numbers = numbers.drop_null()
    bad_row = pc.index(pc.is_in(non_null_numbers, pa.array([0, 1], numbers.type)), False).as_py()
    if bad_row >= 0:
        raise column.column_error(
            f": {non_null_numbers[bad_row].as_py()} is not bool", HINTS_BY_DTYPE["bool"]
        )
    return pc.cast(numbers, pa.bool_())


def _build_decimal_cast(parse: CastFunction) -> CastFunction:
    """Converts decimals through text: Arrow's cast to float is often wrong in the last digit."""

    def cast(column: ColumnContext, numbers: pa.Array) -> pa.Array:
        strings = pc.cast(numbers, pa.string())
        # With a large scale, zero is written as 0E-18, which is not a valid integer.
        strings = pc.if_else(pc.starts_with(strings, "0E"), "0", strings)
        return parse(replace(column, decimal="."), strings)

    return cast


def _format_uuids(column: ColumnContext, values: pa.Array) -> pa.Array:
    strings = [None if v is None else str(uuid.UUID(bytes=v)) for v in values.storage.to_pylist()]
    return pa.array(strings, pa.string())


def _decode_bytes(column: ColumnContext, values: pa.Array) -> pa.Array:
    """Decodes binary values as UTF-8. Impala and older Spark store strings as binary."""
    try:
        return pc.cast(pc.cast(values, pa.binary()), pa.string())
    except pa.ArrowInvalid:
        raise column.column_error(
            " contains invalid UTF-8", "Encode the values as UTF-8."
        ) from None


CASTS: Mapping[tuple[str, DType], CastFunction] = {
    ("text", "bool"): lambda c, v: parse_bools(c, pc.cast(v, pa.string())),
    ("text", "float"): _parse_floats,
    ("text", "int"): _parse_ints,
    ("text", "str"): lambda c, v: pc.cast(v, pa.string()),
    ("text", "time"): lambda c, v: times_from_text(c, pc.cast(v, pa.string())),
    ("bool", "bool"): lambda c, v: v,
    ("int", "bool"): _ints_as_bools,
    ("int", "float"): _ints_as_floats,
    ("int", "int"): lambda c, v: _cast_directly(c, v, "int"),
    ("int", "time"): lambda c, v: times_from_numbers(c, _cast_directly(c, v, "int")),
    ("float", "bool"): lambda c, v: _ints_as_bools(c, _floats_as_ints(c, v)),
    ("float", "float"): lambda c, v: _cast_directly(c, v, "float"),
    ("float", "int"): _floats_as_ints,
    ("float", "time"): lambda c, v: times_from_numbers(c, _widen_floats(c, v)),
    ("decimal", "float"): _build_decimal_cast(parse_floats),
    ("decimal", "int"): _build_decimal_cast(parse_ints),
    ("time", "time"): lambda c, v: _cast_directly(c, v, "time"),
    ("local time", "time"): times_from_local,
    ("day", "time"): times_from_dates,
    ("uuid", "str"): _format_uuids,
    ("bytes", "str"): _decode_bytes,
}
"""Maps (column kind, logical type) to a cast function. Other pairs are rejected."""


def _widen_floats(column: ColumnContext, numbers: pa.Array) -> pa.Array:
    """Widens floats that represent times to float64, replacing NaN with null."""
    bit_width, numbers = numbers.type.bit_width, _nan_as_null(numbers)
    limit = _MAX_EXACT_INT_BY_BITS[bit_width]
    if bit_width < 64 and pc.greater(pc.abs(numbers), limit).true_count:
        message = (
            f"column {column.name!r} is stored as float{bit_width}, which rounds numbers above "
            f"{limit:,}"
        )
        hint = "Store the times as timestamps or integers."
        proof = Finding("converted-values", message, hint, column.name, "error")
        column.remarks.sentences.append(proof)
    return numbers


def _nan_as_null(numbers: pa.Array) -> pa.Array:
    numbers = pc.cast(numbers, pa.float64())
    return pc.if_else(pc.is_nan(numbers), pa.scalar(None, pa.float64()), numbers)


def _cast_nested(column: ColumnContext, values: pa.Array, dtype: DType, kind: str) -> pa.Array:
    """Converts lists and maps element by element. Text is parsed as JSON."""
    if kind == "text":
        return _cast_json(column, _parse_json_cells(column, values), dtype)
    if kind != dtype.partition("<")[0]:
        raise column.column_error(f" has type {values.type}, but the source declares {dtype}", "")
    if kind == "list":
        return _build_nested(column, pc.list_value_length(values), values.flatten(), None, dtype)
    # Arrow cannot flatten maps, so they become lists of their entries.
    offsets = pa.array(values.offsets.to_numpy())
    entries = pa.ListArray.from_arrays(offsets, values.values, mask=values.is_null())
    keys, elements = entries.flatten().flatten()
    return _build_nested(column, pc.list_value_length(entries), elements, keys, dtype)


def _build_nested(
    column: ColumnContext, lengths: pa.Array, elements: Any, keys: Any, dtype: DType
) -> pa.Array:
    """Builds lists, or maps if ``keys`` is given, casting each element like a scalar."""
    sizes = pc.fill_null(lengths, 0).to_numpy(zero_copy_only=False)
    offsets = pa.array(np.concatenate([[0], np.cumsum(sizes)]), pa.int32())
    context = column.for_elements(offsets.to_numpy())
    typed_elements = cast_column(context, elements, element_dtype(dtype))
    null_mask = lengths.is_null() if lengths.null_count else None
    if keys is None:
        return pa.ListArray.from_arrays(offsets, typed_elements, to_arrow(dtype), mask=null_mask)
    try:
        key_strings = _json_strings(context, keys) if type(keys) is list else keys.cast(pa.string())
        return pa.MapArray.from_arrays(
            offsets, key_strings, typed_elements, to_arrow(dtype), mask=null_mask
        )
    except pa.ArrowInvalid, pa.ArrowNotImplementedError:
        raise column.column_error(f" is not {dtype}", "Use strings as keys.") from None


def _parse_json_cells(column: ColumnContext, strings: pa.Array) -> list[Any]:
    values = []
    for row, text in enumerate(strings.to_pylist()):
        try:
            values.append(orjson.loads(text) if text else None)
        except orjson.JSONDecodeError:
            hint = "Use a JSON list, such as [0.1, 0.2]."
            raise column.value_error(row, text, "is not a list", hint) from None
    return values


def _cast_json(column: ColumnContext, values: Sequence[Any], dtype: DType) -> pa.Array:
    """Casts JSON values. Strings can be parsed as any type, but ``str`` accepts only strings."""
    if "<" in dtype:
        return _cast_nested_json(column, values, dtype)
    value_types = {type(value) for value in values} - {type(None)}
    if value_types <= {str}:
        return _convert(column, _json_strings(column, values), dtype)
    if dtype == "str" and (ids := large_ids(values)) is not None:
        return as_dtype(ids, dtype)
    if dtype == "bool" and {bool, int} <= value_types:
        return _cast_json(column, [int(v) if type(v) is bool else v for v in values], dtype)
    if not value_types <= _ALLOWED_JSON_TYPES[dtype]:
        invalid_types = value_types - _ALLOWED_JSON_TYPES[dtype]
        row = next(row for row, value in enumerate(values) if type(value) in invalid_types)
        raise column.value_error(row, values[row], f"is not {dtype}", HINTS_BY_DTYPE[dtype])
    if str in value_types:
        strings = [value if type(value) is str else None for value in values]
        non_strings = [None if type(value) is str else value for value in values]
        return pc.coalesce(
            _cast_json(column, strings, dtype), _cast_json(column, non_strings, dtype)
        )
    try:
        return cast_column(column, pa.array(values), dtype)
    except BadColumn:
        raise
    except OverflowError, pa.ArrowInvalid:
        # Arrow rejects integers beyond 64 bits, and beyond 53 bits among floats.
        row = max(
            (i for i, v in enumerate(values) if type(v) is int),
            key=lambda i: abs(values[i]),
            default=0,
        )
        hint = "If the value is an id, quote it and declare the column as str."
        raise column.value_error(row, values[row], "has too many digits to store", hint) from None


def _json_strings(column: ColumnContext, values: Sequence[str | None]) -> pa.Array:
    try:
        return pa.array(values, pa.string())
    except UnicodeEncodeError as error:  # JavaScript leaves half an emoji when it cuts a string
        row = values.index(error.object)
        raise column.row_error(row, "invalid Unicode", "Remove the lone surrogate.") from None


def large_ids(values: Sequence[Any]) -> pa.Array | None:
    """Returns JSON integers as uint64 if only that type holds them, as it does hashed ids."""
    numbers = [value for value in values if value is not None]
    if {*map(type, numbers)} == {int} and min(numbers) >= 0 and INT_MAX < max(numbers) < 2**64:
        return pa.array(values, pa.uint64())
    return None


_ALLOWED_JSON_TYPES: Mapping[DType, set[type]] = {
    "bool": {bool, int, str},
    "float": {float, int, str},
    "int": {int, float, str},
    "str": {str},
    "time": {str, int, float},
}


def _cast_nested_json(column: ColumnContext, values: Sequence[Any], dtype: DType) -> pa.Array:
    is_map = dtype.startswith("map<")
    elements, keys = list[Any](), list[str]()
    for row, value in enumerate(values):
        if value is None:
            continue
        items = list(value.items()) if is_map and isinstance(value, dict) else value
        if not isinstance(items, list | tuple) or (is_map and not all(map(_is_map_entry, items))):
            hint = f"Use a JSON {'object' if is_map else 'list'}, or null."
            raise column.value_error(row, value, f"is not {dtype}", hint)
        if is_map:
            keys += [key for key, _ in items]
            items = [item for _, item in items]
        elements += items
    if element_dtype(dtype) == "float":  # embeddings may have flags among their numbers
        elements = [float(item) if type(item) is bool else item for item in elements]
    lengths = pa.array([None if value is None else len(value) for value in values], pa.int32())
    return _build_nested(column, lengths, elements, keys if is_map else None, dtype)


def _is_map_entry(item: object) -> bool:
    return isinstance(item, list | tuple) and len(item) == 2 and isinstance(item[0], str)


_PREDICATES_BY_KIND: Mapping[str, Sequence[Callable[[pa.DataType], bool]]] = {
    "text": (pa.types.is_string, pa.types.is_large_string, pa.types.is_string_view),
    "null": (pa.types.is_null,),
    "bool": (pa.types.is_boolean,),
    "int": (pa.types.is_integer,),
    "float": (pa.types.is_floating,),
    "decimal": (pa.types.is_decimal,),
    "time": (lambda arrow: pa.types.is_timestamp(arrow) and arrow.tz is not None,),
    "local time": (pa.types.is_timestamp,),
    "day": (pa.types.is_date,),
    "uuid": (lambda arrow: str(arrow) == "extension<arrow.uuid>",),
    "bytes": (pa.types.is_binary, pa.types.is_large_binary, pa.types.is_binary_view),
    "list": (pa.types.is_list, pa.types.is_large_list, pa.types.is_fixed_size_list),
    "map": (pa.types.is_map,),
}
