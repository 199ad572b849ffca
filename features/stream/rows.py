"""Serializes rows as JSON, escaping NaN and infinity.

A non-finite float is encoded as, for example, ``{"": "nan"}``. A real dictionary of that shape is
wrapped again to avoid ambiguity. A flag marks escaped rows, so other rows decode without overhead.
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
"""A JSON-encoded row and a flag that is true if it contains escaped values."""

_PLAIN_TYPES = frozenset({int, str, bool, type(None)})
_SUPPORTED_TYPES_HINT = (
    "Keys must be strings. Values must be None, booleans, 64-bit integers, floats, strings, "
    "lists or dictionaries. Pass timestamps as UTC µs."
)


def pack_rows(rows: Sequence[Mapping[str, Any]]) -> list[PackedRow]:
    """Serializes rows. Raises BadInput with the row number if a row is not serializable."""
    return [_pack_row(row_index, row) for row_index, row in enumerate(rows)]


def to_log_rows(rows: pa.Table) -> list[dict[str, Any]]:
    """Converts an Arrow table to log rows, with timestamps as UTC µs."""
    columns = [
        as_list(pc.cast(column, pa.int64()) if pa.types.is_timestamp(column.type) else column)
        for column in rows.columns
    ]
    return list(map(dict, map(zip, repeat(rows.column_names), zip(*columns, strict=True))))


def unpack_row(payload: bytes, is_escaped: bool) -> dict[str, Any]:
    """Deserializes a packed row. Tuples are decoded as lists."""
    row: dict[str, Any] = orjson.loads(payload)
    return {name: _unescape(value) for name, value in row.items()} if is_escaped else row


def _pack_row(row_index: int, row: Mapping[str, Any]) -> PackedRow:
    try:
        return _serialize(row if type(row) is dict else dict(row))
    except (TypeError, ValueError, RecursionError) as error:
        raise BadInput(
            f"row {row_index} cannot be written as JSON: {error}", _SUPPORTED_TYPES_HINT
        ) from None


def _serialize(row: dict[str, Any]) -> PackedRow:
    values = row.values()
    is_json_safe = _PLAIN_TYPES.issuperset(map(type, values)) or all(map(_is_json_safe, values))
    text = orjson.dumps(
        row if is_json_safe else {name: _escape(value) for name, value in row.items()}
    )
    return bytes(memoryview(text)), not is_json_safe  # a copy: orjson keeps 4 KiB for every result


def _is_json_safe(value: Any) -> bool:
    """Whether JSON can represent the value without escapes."""
    kind = type(value)
    if kind is float:
        return isfinite(value)
    if kind is list or kind is tuple:
        return all(map(_is_json_safe, value))
    if kind is dict:
        return all(map(_is_json_safe, value.values())) and value.keys() != {""}
    return kind in _PLAIN_TYPES


def _escape(value: Any) -> Any:
    """Recursively escapes a value. Raises TypeError for a type that cannot round-trip."""
    kind = type(value)
    if kind is float:
        return value if isfinite(value) else {"": str(value)}
    if kind is list or kind is tuple:
        return [_escape(item) for item in value]
    if kind is dict:
        escaped_fields = {name: _escape(item) for name, item in value.items()}
        return {"": escaped_fields} if escaped_fields.keys() == {""} else escaped_fields
    if kind in _PLAIN_TYPES:
        return value
    raise TypeError(f"unsupported value of type {kind.__name__}")


def _unescape(value: Any) -> Any:
    if isinstance(value, list):
        return [_unescape(item) for item in value]
    if not isinstance(value, dict):
        return value
    if value.keys() != {""}:
        return {name: _unescape(item) for name, item in value.items()}
    payload = value[""]
    return float(payload) if isinstance(payload, str) else {"": _unescape(payload[""])}
