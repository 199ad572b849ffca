"""Rows as bytes: JSON with an escape for NaN and the infinities, which JSON does not have.

A float that is not finite is written as ``{"": "nan"}``; a dictionary that looks like that itself
is wrapped once more. A flag marks rows with such values, so that others cost nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import repeat
from math import isfinite
from typing import Any

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.values.dtypes import as_list

PackedRow = tuple[bytes, bool]
"""A row as JSON, and whether it has escapes."""

_ATOMS = frozenset({int, str, bool, type(None)})
_HINT = (
    "Use strings as names, and None, booleans, 64-bit integers, floats, strings, or lists and "
    "dictionaries of them as values. Times are UTC µs."
)


def pack_rows(rows: Sequence[Mapping[str, Any]]) -> list[PackedRow]:
    """Serializes rows. Raises BadInput with the row number if a row is not serializable."""
    return [_pack(number, row) for number, row in enumerate(rows)]


def as_rows(rows: pa.Table) -> list[dict[str, Any]]:
    """Typed rows as the log stores them: times are µs."""
    columns = [
        as_list(pc.cast(column, pa.int64()) if pa.types.is_timestamp(column.type) else column)
        for column in rows.columns
    ]
    return list(map(dict, map(zip, repeat(rows.column_names), zip(*columns, strict=True))))


def unpack_row(payload: bytes, escaped: bool) -> dict[str, Any]:
    """Deserializes a packed row. Tuples come back as lists."""
    row: dict[str, Any] = orjson.loads(payload)
    return {name: _unescape(value) for name, value in row.items()} if escaped else row


def _pack(number: int, row: Mapping[str, Any]) -> PackedRow:
    try:
        return _serialize(row if type(row) is dict else dict(row))
    except (TypeError, ValueError, RecursionError) as error:
        raise BadInput(f"row {number} cannot be written as JSON: {error}", _HINT) from None


def _serialize(row: dict[str, Any]) -> PackedRow:
    values = row.values()
    is_plain = _ATOMS.issuperset(map(type, values)) or all(map(_is_plain, values))
    text = orjson.dumps(row if is_plain else {name: _escape(value) for name, value in row.items()})
    return bytes(memoryview(text)), not is_plain  # a copy: orjson keeps 4 KiB for every result


def _is_plain(value: Any) -> bool:
    """Whether JSON can represent the value without escapes."""
    kind = type(value)
    if kind is float:
        return isfinite(value)
    if kind is list or kind is tuple:
        return all(map(_is_plain, value))
    if kind is dict:
        return all(map(_is_plain, value.values())) and value.keys() != {""}
    return kind in _ATOMS


def _escape(value: Any) -> Any:
    """The value with escapes. Raises TypeError for a value that could not be restored."""
    kind = type(value)
    if kind is float:
        return value if isfinite(value) else {"": str(value)}
    if kind is list or kind is tuple:
        return [_escape(item) for item in value]
    if kind is dict:
        inner = {name: _escape(item) for name, item in value.items()}
        return {"": inner} if inner.keys() == {""} else inner
    if kind in _ATOMS:
        return value
    raise TypeError(f"it has a value of type {kind.__name__}")


def _unescape(value: Any) -> Any:
    if isinstance(value, list):
        return [_unescape(item) for item in value]
    if not isinstance(value, dict):
        return value
    if value.keys() != {""}:
        return {name: _unescape(item) for name, item in value.items()}
    inner = value[""]
    return float(inner) if isinstance(inner, str) else {"": _unescape(inner[""])}
