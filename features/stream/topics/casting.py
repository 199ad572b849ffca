"""Converts values in batches, with the same results as converting each value separately.

File readers infer formats from whole columns. That is unsafe for a topic, where batch boundaries
are arbitrary.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from typing import Any

import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import ColumnContext
from tondo.features.reading.numbers import HINTS_BY_DTYPE
from tondo.features.stream.topics.logical import InvalidValue
from tondo.features.values.dtypes import DType, as_list

_OPTION_PATTERN = re.compile(
    r"--(times|dates|decimal)(?: ([A-Z][\w/]+|\w+-first|serial|[mun]?s\b|[.,]))?"
)
"""Matches CLI options in file hints, which are rewritten as source arguments for topics."""


def convert_by_group[Key: Hashable](
    keys: Sequence[Key], values: list[Any], convert: Callable[[Key, list[Any]], list[Any]]
) -> list[Any]:
    """Groups values by key, converts each group, and returns results in the original order."""
    if keys and keys.count(keys[0]) == len(keys):
        return convert(keys[0], values)
    groups = defaultdict[Key, list[Any]](list)
    for key, value in zip(keys, values, strict=True):
        groups[key].append(value)
    results = {key: iter(convert(key, group)) for key, group in groups.items()}
    return [next(results[key]) for key in keys]


def cast_values(
    column: ColumnContext, values: list[Any], dtype: DType, arrow_type: pa.DataType | None = None
) -> list[Any]:
    """Casts JSON values, or values of ``arrow_type``, using the file ingestion rules.

    Invalid values are located by bisection and replaced with ``InvalidValue``. Timestamps are
    returned as UTC µs.
    """
    try:
        array = cast_column(
            column, values if arrow_type is None else pa.array(values, arrow_type), dtype
        )
        return as_list(array.cast(pa.int64()) if dtype == "time" else array)
    except Exception as error:  # a bad value must never block a partition
        if len(values) == 1:
            return [_to_invalid_value(column, error)]
    halves = values[: len(values) // 2], values[len(values) // 2 :]
    return [result for half in halves for result in cast_values(column, half, dtype, arrow_type)]


def _to_invalid_value(column: ColumnContext, error: Exception) -> InvalidValue:
    if not isinstance(error, BadInput):
        return InvalidValue(str(error))
    message = error.what.removeprefix(str(column)).removeprefix(", row 1").lstrip(": ")
    if error.hint in HINTS_BY_DTYPE.values():
        return InvalidValue(message, f"{error.hint} Or declare another type in the source.")
    return InvalidValue(message, _OPTION_PATTERN.sub(r'\1="\2"', error.hint).replace('=""', "="))
