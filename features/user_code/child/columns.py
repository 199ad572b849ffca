"""Converts between lists and the columns of ``protocol``, using only the standard library."""

from __future__ import annotations

import json
from array import array
from collections.abc import Iterator
from itertools import accumulate, chain, pairwise
from typing import Any

from .protocol import TYPE_CODES, element_type


def read_column(buffers: Iterator[Any], dtype: str) -> Any:
    """Returns the next column as a list, or as a typed memoryview for numbers without nulls."""
    nulls, data = next(buffers), next(buffers)
    if dtype in TYPE_CODES:
        values = data.cast(TYPE_CODES[dtype])
    elif dtype == "str":
        escaped = next(buffers)
        values = json.loads(bytes(escaped)) if escaped else str(data, "utf-8").split("\0")
    else:
        offsets = [0, *accumulate(data.cast("q"))]
        keys = read_column(buffers, "str") if dtype.startswith("map") else None
        items = list(read_column(buffers, element_type(dtype)))
        if keys is None:
            values = [items[start:stop] for start, stop in pairwise(offsets)]
        else:
            entries = list(zip(keys, items, strict=True))
            values = [dict(entries[start:stop]) for start, stop in pairwise(offsets)]
    if nulls:
        return [None if is_null else value for value, is_null in zip(values, nulls, strict=True)]
    return values


def write_column(values: list[Any], dtype: str) -> list[Any]:
    """Returns the buffers for values that have been checked."""
    if dtype != "bool":
        try:
            return [b"", *_write_values(values, dtype)]
        except TypeError:  # cheaper than searching every column for None
            pass
    filler: Any = 0 if dtype in TYPE_CODES else {} if dtype.startswith("map") else ""
    filled = [filler if value is None else value for value in values]
    return [bytes([value is None for value in values]), *_write_values(filled, dtype)]


def _write_values(values: list[Any], dtype: str) -> list[Any]:
    if dtype in TYPE_CODES:
        return [bytes(values) if dtype == "bool" else array(TYPE_CODES[dtype], values)]
    if dtype == "str":
        text = "\0".join(values)
        if text.count("\0") == len(values) - 1:
            return [text.encode(), b""]
        return [b"", json.dumps(values).encode()]
    lengths, items = array("q", map(len, values)), list(chain.from_iterable(values))
    if dtype.startswith("list"):
        return [lengths, *write_column(items, element_type(dtype))]
    map_values = [item for value in values for item in value.values()]
    return [lengths, *write_column(items, "str"), *write_column(map_values, element_type(dtype))]
