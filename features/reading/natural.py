"""Infers the types of undeclared columns. Text is only converted if no information is lost."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.reading.casts import kind_of
from tondo.features.reading.column import BadColumn, Column, Unclear
from tondo.features.reading.numbers import MISSING, parse_floats, replace_with_null, strict_cast
from tondo.features.reading.times import UTC, is_outside_calendar, times_from_text
from tondo.features.values.dtypes import SCALARS, DType

_CODE = r"^\s*(?:[+-]?0\d|\+|-?\d{2,}[eE]\+?\d)"
"""Text that parses as a number but would lose characters, such as 007, +44 or the id 12E5.

Programs write a number with a single digit before the exponent: 1.2e6.
"""
_SPACED = r"^\s|\s$"
_LONG_INTEGER = r"^-?\d{16,}$"
"""Whole numbers with more digits than a float can represent."""
CODES = f"{_CODE}|{_LONG_INTEGER}"
"""Matches identifiers that look like numbers."""
_LOSSY_FLOAT = f"{_CODE}|{_SPACED}|{_LONG_INTEGER}"
Cast = Callable[[Column, pa.Array], pa.Array | None]


def _try_ints(column: Column, texts: pa.Array) -> pa.Array | None:
    return _keep_if_lossless(strict_cast(texts, pa.int64()), texts, f"{_CODE}|{_SPACED}|^0x")


def _try_floats(column: Column, texts: pa.Array) -> pa.Array | None:
    if column.decimal in (None, "."):
        return _keep_if_lossless(strict_cast(texts, pa.float64()), texts, _LOSSY_FLOAT)
    try:
        return _keep_if_lossless(parse_floats(column, texts), texts, _LOSSY_FLOAT)
    except BadColumn:
        return None


def _keep_if_lossless(numbers: pa.Array | None, texts: pa.Array, lossy: str) -> pa.Array | None:
    """Returns ``numbers``, or None if any source string matches the ``lossy`` pattern."""
    if numbers is None or pc.any(pc.match_substring_regex(texts, lossy)).as_py():
        return None
    return numbers


def _try_timestamps(column: Column, texts: pa.Array) -> pa.Array | None:
    times = strict_cast(texts, UTC)
    return None if times is None or is_outside_calendar(times) else times


_KINDS: Mapping[pa.DataType, Cast] = {
    pa.int64(): _try_ints,
    pa.float64(): _try_floats,
    pa.bool_(): lambda column, texts: strict_cast(texts, pa.bool_()),
    pa.date32(): lambda column, texts: strict_cast(texts, pa.date32()),
    pa.timestamp("us"): lambda column, texts: strict_cast(texts, pa.timestamp("us")),
    UTC: _try_timestamps,
}
"""The types that can be inferred, the narrowest first."""
INFERRED_TYPES = (*_KINDS, pa.null())


@dataclass(slots=True)
class TypeInference:
    """Infers a column's type incrementally from batches of strings."""

    fitting: list[pa.DataType] = field(default_factory=lambda: list(_KINDS))
    is_empty: bool = True

    def see(self, column: Column, texts: pa.Array) -> None:
        """Narrows the candidate types using another batch of values."""
        texts = replace_with_null(texts, MISSING)
        if texts.null_count < len(texts):
            self.is_empty = False
            self.fitting = [k for k in self.fitting if _KINDS[k](column, texts) is not None]

    @property
    def type(self) -> pa.DataType:
        """The narrowest type that fits; null if the column has no values."""
        if self.is_empty:
            return pa.null()
        return next(iter(self.fitting), pa.string())


def infer_cast(column: Column, texts: pa.Array, kind: pa.DataType) -> pa.Array:
    """Converts text to its inferred type."""
    if pa.types.is_string(kind):
        return texts
    if pa.types.is_null(kind):
        what = (
            f"column {column.name!r} contains only placeholders such as NA, which were read as null"
        )
        column.remarks.add(what, pc.not_equal(texts, "").true_count)
        return pa.nulls(len(texts))
    non_null = replace_with_null(texts, MISSING)
    values = _KINDS[kind](column, non_null)
    if pa.types.is_floating(kind) and pc.count_distinct(values) != pc.count_distinct(non_null):
        column.remarks.sentences.append(
            f"column {column.name!r} was read as numbers, so values such as 1.1 and 1.10 are "
            "treated as equal. If the values are codes, pass the rows as Parquet or a data frame"
        )
    return values


_TYPES = {
    "bool": "bool",
    "day": "time",
    "float": "float",
    "int": "int",
    "local time": "time",
    "text": "str",
    "time": "time",
    "uuid": "str",
}


def natural_type(arrow: pa.DataType) -> tuple[DType | None, str]:
    """Maps an Arrow type to a logical type. Returns (None, reason) if it is unsupported."""
    kind = kind_of(arrow.value_type if pa.types.is_dictionary(arrow) else arrow)
    if kind == "decimal":
        return ("int" if arrow.scale <= 0 else "float"), ""
    if kind in ("list", "map"):
        inner, _ = natural_type(arrow.value_type if kind == "list" else arrow.item_type)
        dtype = f"list<{inner}>" if kind == "list" else f"map<str,{inner}>"
        return (dtype if inner in SCALARS else None), f"features cannot use type {arrow}"
    return _TYPES.get(kind), "it has no values" if kind == "null" else f"it is {arrow}"


def is_local(arrow: pa.DataType) -> bool:
    """Checks whether the type is a date or a naive timestamp."""
    return kind_of(arrow) in ("day", "local time")


def suggested_type(column: Column, values: Any) -> tuple[DType | None, str]:
    """Infers the logical type of values, or returns None and the reason.

    Text may contain numbers and times. Raises Unclear if a value is ambiguous.
    """
    if isinstance(values, list):
        values = _to_array(column, values)
    if kind_of(values.type) != "text":
        return natural_type(values.type)
    texts = values.cast(pa.string())
    inference = TypeInference()
    inference.see(column, texts)
    natural, reason = natural_type(inference.type)
    if natural not in ("str", "time") or pc.all(pc.match_substring_regex(texts, r"^\d*$")).as_py():
        return natural, reason
    for dtype, read in (("float", parse_floats), ("time", times_from_text)):
        # Ids may look like numbers, but must stay strings.
        if dtype == "float" and pc.any(pc.match_substring_regex(texts, CODES)).as_py():
            continue
        try:
            read(column, texts)
        except Unclear:
            raise
        except BadColumn:
            continue
        return dtype, ""
    return "str", ""


def _to_array(column: Column, values: list[Any]) -> pa.Array:
    try:
        return pa.array(values)
    except OverflowError:
        raise column.refused(
            " contains integers that exceed 64 bits", "Store them as strings."
        ) from None
    except (pa.ArrowInvalid, pa.ArrowTypeError) as error:
        raise column.refused(f" mixes types: {error}", "Use one type.") from None
