"""Decodes Avro messages, preserving timestamp units."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from io import BytesIO
from typing import Any
from uuid import UUID

import orjson
from fastavro import parse_schema, read, schemaless_reader

from tondo.features.errors import BadInput
from tondo.features.stream.topics import connect, logical
from tondo.features.stream.topics.logical import (
    DecodedMessage,
    Encoding,
    MessageParser,
    decode_scaled_decimal,
)

_LOGICAL_TYPE_WRAPPERS: Mapping[str, type] = {
    "date": logical.Days,
    "uuid": logical.UuidText,
    "timestamp-millis": logical.Millis,
    "timestamp-micros": logical.Micros,
    "timestamp-nanos": logical.Nanos,
    "local-timestamp-millis": logical.LocalMillis,
    "local-timestamp-micros": logical.LocalMicros,
    "local-timestamp-nanos": logical.LocalNanos,
    **connect.CONNECT_LOGICAL_TYPES,
}
_BINARY_TYPES = ("big-decimal", "decimal", "uuid")
_CUSTOM_TYPE = "tondo"
"""A private logical type name, so that other fastavro callers in this process are unaffected."""


def _wrap_logical_type(value: Any, schema: Any, _: Any) -> Any:
    return _LOGICAL_TYPE_WRAPPERS[schema[_CUSTOM_TYPE]](value)


def _decode_binary_type(data: bytes, schema: Any, _: Any) -> Any:
    """Decodes binary UUIDs and decimals, which fastavro does not support or would round."""
    if schema[_CUSTOM_TYPE] == "uuid":
        return UUID(bytes=data) if len(data) == 16 else data
    if schema[_CUSTOM_TYPE] == "decimal":
        return decode_scaled_decimal(data, int(schema.get("scale", 0)))
    stream = BytesIO(data)
    parts: list[Any] = [schemaless_reader(stream, kind, None) for kind in ("bytes", "int")]
    return decode_scaled_decimal(*parts)


read.LOGICAL_READERS.update(
    {f"{kind}-{_CUSTOM_TYPE}": _wrap_logical_type for kind in ("int", "long", "string")}
)
read.LOGICAL_READERS.update(
    {f"{kind}-{_CUSTOM_TYPE}": _decode_binary_type for kind in ("bytes", "fixed")}
)


def avro_parser(text: str, references: Iterable[str]) -> MessageParser:
    """Builds a parser for an Avro schema. ``references`` must be in dependency order."""
    named_schemas: dict[str, Any] = {}
    for reference in references:
        parse_schema(_annotate_logical_types(orjson.loads(reference)), named_schemas)
    schema = _annotate_logical_types(orjson.loads(text))
    is_record = isinstance(schema, dict) and schema["type"] == "record"
    if not is_record:
        # fastavro only resolves references inside a record. Wrapping does not change the bytes.
        schema = {"type": "record", "name": "_Value", "fields": [{"name": "value", "type": schema}]}
    parsed_schema, encoding = (
        parse_schema(schema, named_schemas),
        Encoding(defaults=_column_defaults(schema)),
    )

    def parse(payload: bytes) -> DecodedMessage:
        stream = BytesIO(payload)
        try:
            value: Any = schemaless_reader(stream, parsed_schema, None)
        except (EOFError, IndexError, ValueError, TypeError) as error:
            raise BadInput(
                f"the payload does not match its schema: {str(error) or 'unexpected end of data'}"
            ) from error
        if stream.read(1):
            raise BadInput("the payload does not match its schema: unexpected trailing bytes")
        return (value if is_record else value["value"]), encoding

    return parse


def _annotate_logical_types(schema: Any) -> Any:
    if isinstance(schema, list):
        return [_annotate_logical_types(part) for part in schema]
    if not isinstance(schema, dict):
        return schema
    if schema.get("logicalType") in _BINARY_TYPES and schema["type"] in ("bytes", "fixed"):
        return schema | {"logicalType": _CUSTOM_TYPE, _CUSTOM_TYPE: schema["logicalType"]}
    if schema.get("logicalType") != "time-millis":  # which is read as text
        for name in (schema.get("connect.name", ""), schema.get("logicalType", "")):
            if name in _LOGICAL_TYPE_WRAPPERS and issubclass(_LOGICAL_TYPE_WRAPPERS[name], str) == (
                schema["type"] == "string"
            ):
                return schema | {"logicalType": _CUSTOM_TYPE, _CUSTOM_TYPE: name}
    nested_keys = schema.keys() & {"type", "fields", "items", "values"}
    return schema | {key: _annotate_logical_types(schema[key]) for key in nested_keys}


def _column_defaults(envelope: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the table's column defaults if this is a change event schema."""
    before_schema = next(
        (_complex_type(field) for field in envelope["fields"] if field["name"] == "before"), {}
    )
    defaults = {}
    for field in before_schema.get("fields", ()):
        default, field_type = field.get("default"), _complex_type(field)
        if isinstance(default, str) and field_type.get("type") == "bytes":
            default = default.encode("latin-1", "replace")
            if field_type.get(_CUSTOM_TYPE) == "decimal":
                default = decode_scaled_decimal(default, field_type.get("scale", 0))
        defaults[field["name"]] = default
    return defaults


def _complex_type(field: Mapping[str, Any]) -> dict[str, Any]:
    branches = field["type"] if isinstance(field["type"], list) else [field["type"]]
    return next((branch for branch in branches if isinstance(branch, dict)), {})
