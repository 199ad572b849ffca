"""Serializes rows as JSON, escaping NaN and infinity.

A non-finite float is encoded as, for example, ``{"": "nan"}``. A real dictionary of that shape is
wrapped again to avoid ambiguity. A flag marks escaped rows, so other rows decode without overhead.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from math import isfinite
from typing import Any, overload

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.values.dtypes import DType, as_list, from_arrow, to_arrow

PackedRow = tuple[bytes, bool]
"""A JSON-encoded row and a flag that is true if it contains escaped values."""

_PLAIN_TYPES = frozenset({int, str, bool, type(None)})
_SUPPORTED_TYPES_HINT = (
    "Keys must be strings. Values must be None, booleans, 64-bit integers, floats, strings, "
    "lists or dictionaries. Pass timestamps as UTC µs."
)


@dataclass(frozen=True, slots=True, eq=False)
class PackedRows(Sequence[Mapping[str, Any]]):
    """Rows that are serialized already, so that a log appends them as they are."""

    packed: list[PackedRow]

    def __len__(self) -> int:
        return len(self.packed)

    @overload
    def __getitem__(self, index: int) -> Mapping[str, Any]: ...

    @overload
    def __getitem__(self, index: slice) -> PackedRows: ...

    def __getitem__(self, index: int | slice) -> Mapping[str, Any] | PackedRows:
        if isinstance(index, slice):
            return PackedRows(self.packed[index])
        return unpack_row(*self.packed[index])


def pack_rows(rows: Sequence[Mapping[str, Any]]) -> list[PackedRow]:
    """Serializes rows. Raises BadInput with the row number if a row is not serializable."""
    if isinstance(rows, PackedRows):
        return rows.packed
    return [_pack_row(row_index, row) for row_index, row in enumerate(rows)]


def pack_table(rows: pa.Table) -> PackedRows:
    """Serializes typed rows column by column, with timestamps as UTC µs."""
    if not rows.num_rows:
        return PackedRows([])
    fields = (orjson.dumps(name).replace(b"%", b"%%") + b":%b" for name in rows.column_names)
    template, is_escaped = b"{%b}" % b",".join(fields), [False] * rows.num_rows
    columns = [_pack_column(column, is_escaped) for column in rows.columns]
    payloads = map(template.__mod__, zip(*columns, strict=True))
    return PackedRows([*zip(payloads, is_escaped, strict=True)])


def stored_type(dtype: DType) -> pa.DataType:
    """Returns the type that a column has in the log, where times are numbers."""
    return to_arrow(dtype.replace("time", "int"))


def _pack_column(column: pa.ChunkedArray, is_escaped: list[bool]) -> list[bytes]:
    """Returns the JSON of each value, and notes the rows in which one had to be escaped."""
    values = as_list(column.cast(stored_type(from_arrow(column.type))))
    if pa.types.is_map(column.type):
        values = [None if pairs is None else dict(pairs) for pairs in values]
    is_finite = not pa.types.is_floating(column.type) or _is_finite(column)
    if is_finite and not pa.types.is_nested(column.type):
        # Each value gets a line of its own, since JSON escapes the line breaks in strings.
        return orjson.dumps(values, option=orjson.OPT_INDENT_2)[4:-2].split(b",\n  ")
    for number, value in enumerate(values):
        if not _is_json_safe(value):
            values[number], is_escaped[number] = _escape(value), True
    return [*map(_to_json, values)]


def _is_finite(column: pa.ChunkedArray) -> bool:
    return bool(pc.all(pc.is_finite(column), min_count=0).as_py())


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
    safe_row = row if is_json_safe else {name: _escape(value) for name, value in row.items()}
    return _to_json(safe_row), not is_json_safe


def _to_json(value: Any) -> bytes:
    return bytes(memoryview(orjson.dumps(value)))  # a copy: orjson keeps 4 KiB for every result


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
