"""Infers the types of undeclared columns. Text is only converted if no information is lost."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.findings import Finding
from tondo.features.reading.casts import arrow_type_kind, large_ids
from tondo.features.reading.column import AmbiguousValue, BadColumn, ColumnContext
from tondo.features.reading.numbers import (
    NULL_MARKERS,
    parse_floats,
    replace_with_null,
    strict_cast,
)
from tondo.features.reading.times import UTC, is_outside_calendar, times_from_text
from tondo.features.values.dtypes import SCALAR_TYPES, DType
from tondo.features.values.integers import INT_MAX

_CODE_PREFIX_PATTERN = r"^\s*(?:[+-]?0\d|\+|-?\d{2,}[eE]\+?\d)"
"""Text that parses as a number but would lose characters, such as 007, +44 or the id 12E5.

Programs write a number with a single digit before the exponent: 1.2e6.
"""
_PADDING_PATTERN = r"^\s|\s$"
_LONG_INTEGER_PATTERN = r"^-?\d{16,}$"
"""Whole numbers with more digits than a float can represent."""
CODE_PATTERN = f"{_CODE_PREFIX_PATTERN}|{_LONG_INTEGER_PATTERN}"
"""Matches identifiers that look like numbers."""
_LOSSY_FLOAT_PATTERN = f"{_CODE_PREFIX_PATTERN}|{_PADDING_PATTERN}|{_LONG_INTEGER_PATTERN}"
StringParser = Callable[[ColumnContext, pa.Array], pa.Array | None]


def _try_ints(column: ColumnContext, strings: pa.Array) -> pa.Array | None:
    return _keep_if_lossless(
        strict_cast(strings, pa.int64()), strings, f"{_CODE_PREFIX_PATTERN}|{_PADDING_PATTERN}|^0x"
    )


def _try_floats(column: ColumnContext, strings: pa.Array) -> pa.Array | None:
    if column.decimal in (None, "."):
        return _keep_if_lossless(strict_cast(strings, pa.float64()), strings, _LOSSY_FLOAT_PATTERN)
    try:
        return _keep_if_lossless(parse_floats(column, strings), strings, _LOSSY_FLOAT_PATTERN)
    except BadColumn:
        return None


def _keep_if_lossless(
    numbers: pa.Array | None, strings: pa.Array, lossy_pattern: str
) -> pa.Array | None:
    """Returns ``numbers``, or None if any source string matches the ``lossy_pattern`` pattern."""
    if numbers is None or pc.any(pc.match_substring_regex(strings, lossy_pattern)).as_py():
        return None
    return numbers


def _try_timestamps(column: ColumnContext, strings: pa.Array) -> pa.Array | None:
    times = strict_cast(strings, UTC)
    return None if times is None or is_outside_calendar(times) else times


_PARSERS_BY_TYPE: Mapping[pa.DataType, StringParser] = {
    pa.int64(): _try_ints,
    pa.float64(): _try_floats,
    pa.bool_(): lambda column, texts: strict_cast(texts, pa.bool_()),
    pa.date32(): lambda column, texts: strict_cast(texts, pa.date32()),
    pa.timestamp("us"): lambda column, texts: strict_cast(texts, pa.timestamp("us")),
    UTC: _try_timestamps,
}
"""The types that can be inferred, the narrowest first."""
INFERRED_TYPES = (*_PARSERS_BY_TYPE, pa.null())


@dataclass(slots=True)
class TypeInference:
    """Infers a column's type incrementally from batches of strings."""

    fitting: list[pa.DataType] = field(default_factory=lambda: list(_PARSERS_BY_TYPE))
    is_empty: bool = True

    def update(self, column: ColumnContext, strings: pa.Array) -> None:
        """Narrows the candidate types using another batch of values."""
        strings = replace_with_null(strings, NULL_MARKERS)
        if strings.null_count < len(strings):
            self.is_empty = False
            self.fitting = [
                k for k in self.fitting if _PARSERS_BY_TYPE[k](column, strings) is not None
            ]

    @property
    def type(self) -> pa.DataType:
        """The narrowest type that fits; null if the column has no values."""
        if self.is_empty:
            return pa.null()
        return next(iter(self.fitting), pa.string())


def infer_text_type(column: ColumnContext, strings: pa.Array) -> pa.DataType:
    """Returns the narrowest type that holds all strings without loss, or null if there are none."""
    inference = TypeInference()
    inference.update(column, strings)
    return inference.type


def cast_to_inferred_type(
    column: ColumnContext, strings: pa.Array, arrow_type: pa.DataType
) -> pa.Array:
    """Converts text to its inferred type."""
    if pa.types.is_string(arrow_type):
        return strings
    if pa.types.is_null(arrow_type):
        message = (
            f"column {column.name!r} contains only placeholders such as NA, which were read as null"
        )
        column.remarks.add(message, pc.not_equal(strings, "").true_count)
        return pa.nulls(len(strings))
    cleaned_strings = replace_with_null(strings, NULL_MARKERS)
    values = _PARSERS_BY_TYPE[arrow_type](column, cleaned_strings)
    if pa.types.is_floating(arrow_type) and pc.count_distinct(values) != pc.count_distinct(
        cleaned_strings
    ):
        column.remarks.sentences.append(
            Finding(
                "converted-values",
                f"column {column.name!r} was read as numbers, so values such as 1.1 and 1.10 are "
                "treated as equal",
                "If the values are codes, pass the rows as Parquet or a data frame",
                subject=column.name,
            )
        )
    return values


_DTYPE_BY_KIND = {
    "bool": "bool",
    "day": "time",
    "float": "float",
    "int": "int",
    "local time": "time",
    "text": "str",
    "time": "time",
    "uuid": "str",
}


def to_logical_type(arrow_type: pa.DataType) -> tuple[DType | None, str]:
    """Maps an Arrow type to a logical type. Returns (None, reason) if it is unsupported."""
    kind = arrow_type_kind(
        arrow_type.value_type if pa.types.is_dictionary(arrow_type) else arrow_type
    )
    if kind == "decimal":
        return ("int" if arrow_type.scale <= 0 else "float"), ""
    if kind in ("list", "map"):
        element_dtype, _ = to_logical_type(
            arrow_type.value_type if kind == "list" else arrow_type.item_type
        )
        dtype = f"list<{element_dtype}>" if kind == "list" else f"map<str,{element_dtype}>"
        return (
            dtype if element_dtype in SCALAR_TYPES else None
        ), f"features cannot use type {arrow_type}"
    return _DTYPE_BY_KIND.get(kind), "it has no values" if kind == "null" else f"it is {arrow_type}"


def infer_logical_type(values: pa.Array | pa.ChunkedArray) -> tuple[DType | None, str]:
    """Is ``to_logical_type``, but finds that ids beyond int64 and binary text are ``str``."""
    is_large = values.type == pa.uint64() and (pc.max(values).as_py() or 0) > INT_MAX
    is_binary = arrow_type_kind(values.type) == "bytes"
    if is_large or (is_binary and strict_cast(values, pa.string()) is not None):
        return "str", ""
    return to_logical_type(values.type)


def is_naive_time_type(arrow_type: pa.DataType) -> bool:
    """Checks whether the type is a date or a naive timestamp."""
    return arrow_type_kind(arrow_type) in ("day", "local time")


def suggested_type(column: ColumnContext, values: Any) -> tuple[DType | None, str]:
    """Infers the logical type of values, or returns None and the reason.

    Text may contain numbers and times. Raises Unclear if a value is ambiguous.
    """
    if isinstance(values, list):
        values = _to_array(column, values)
    if arrow_type_kind(values.type) != "text":
        return infer_logical_type(values)
    strings = values.cast(pa.string())
    inferred_dtype, reason = to_logical_type(infer_text_type(column, strings))
    if (
        inferred_dtype not in ("str", "time")
        or pc.all(pc.match_substring_regex(strings, r"^\d*$")).as_py()
    ):
        return inferred_dtype, reason
    for dtype, parse in (("float", parse_floats), ("time", times_from_text)):
        # Ids may look like numbers, but must stay strings.
        if dtype == "float" and pc.any(pc.match_substring_regex(strings, CODE_PATTERN)).as_py():
            continue
        try:
            parse(column, strings)
        except AmbiguousValue:
            raise
        except BadColumn:
            continue
        return dtype, ""
    return "str", ""


def json_array(values: list[Any]) -> pa.Array:
    """Is ``pa.array``, which infers no type for hashed ids."""
    try:
        return pa.array(values)
    except OverflowError:
        if (ids := large_ids(values)) is None:
            raise
        return ids


def _to_array(column: ColumnContext, values: list[Any]) -> pa.Array:
    try:
        return json_array(values)
    except OverflowError:
        raise column.column_error(
            " contains integers that exceed 64 bits", "Store them as strings."
        ) from None
    except UnicodeEncodeError:
        raise column.column_error(" has invalid Unicode", "Remove the lone surrogate.") from None
    except (pa.ArrowInvalid, pa.ArrowTypeError) as error:
        raise column.column_error(f" mixes types: {error}", "Use one type.") from None
