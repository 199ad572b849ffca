"""Decodes JSON, using Kafka Connect's schema if the message or the registry has one."""

from __future__ import annotations

import re
from base64 import b64decode
from codecs import BOM_UTF8
from collections.abc import Callable, Mapping
from decimal import Decimal
from functools import lru_cache, partial, reduce
from typing import Any

import orjson

from tondo.features.reading.json_text import parse_json
from tondo.features.stream.topics import logical
from tondo.features.stream.topics.logical import (
    DecodedMessage,
    Encoding,
    InvalidValue,
    MessageParser,
    decode_scaled_decimal,
)

_TypeWrapper = Callable[[Any], Any]
_Schema = Mapping[str, Any]
_DURATION_TYPE_NAMES = ("Time", "MicroTime", "NanoTime", "MicroDuration", "NanoDuration")
CONNECT_LOGICAL_TYPES: Mapping[str, type] = {
    "org.apache.kafka.connect.data.Date": logical.Days,
    "org.apache.kafka.connect.data.Time": logical.Span,
    "org.apache.kafka.connect.data.Timestamp": logical.ConnectTimestamp,
    "io.debezium.time.Date": logical.Days,
    "io.debezium.time.Timestamp": logical.LocalMillis,
    "io.debezium.time.MicroTimestamp": logical.LocalMicros,
    "io.debezium.time.NanoTimestamp": logical.LocalNanos,
    "io.debezium.time.IsoDate": logical.LocalText,
    "io.debezium.time.IsoTimestamp": logical.LocalText,
    **{f"io.debezium.time.{name}": logical.Span for name in _DURATION_TYPE_NAMES},
}
"""Maps Kafka Connect and Debezium logical type names to wrapper classes."""
_DECIMAL_TYPE_NAME = "org.apache.kafka.connect.data.Decimal"
_SCHEMALESS_ENCODING = Encoding("Set value.converter.schemas.enable=true.", hides_decimals=True)


def parse_message(text: bytes) -> DecodedMessage:
    """Parses plain JSON, or an envelope with ``schema`` and ``payload``."""
    value = parse_json(text.removeprefix(BOM_UTF8))
    if type(value) is not dict or "payload" not in value or value.keys() != {"schema", "payload"}:
        return value, _SCHEMALESS_ENCODING
    if not isinstance(value["schema"], dict) or value["schema"].get("type") != "struct":
        return value["payload"], _SCHEMALESS_ENCODING
    wrap, encoding = _compile_cached(orjson.dumps(value["schema"]))
    return _apply_wrapper(wrap, value["payload"]), encoding


def json_schema_parser(schema: str) -> MessageParser:
    """Builds a parser for a JSON Schema, applying any Kafka Connect logical types."""
    if not any(
        f'"{name}"' in schema
        for name in ("connect.index", _DECIMAL_TYPE_NAME, *CONNECT_LOGICAL_TYPES)
    ):
        return parse_message
    root = orjson.loads(schema)
    wrap, encoding = _compile_cached(orjson.dumps(_from_json_schema(root, root)))
    return lambda text: (_apply_wrapper(wrap, parse_json(text)), encoding)


def _from_json_schema(root: Any, schema: Any, visited_refs: tuple[str, ...] = ()) -> _Schema:
    """Converts a JSON Schema to a Kafka Connect schema, expanding recursive references once."""
    if not isinstance(schema, dict):
        return {}
    convert = partial(_from_json_schema, root, visited_refs=visited_refs)
    if (path := schema.get("$ref", "")).startswith("#/") and path not in visited_refs:
        target = reduce(lambda part, name: dict(part).get(name, {}), path.split("/")[1:], root)
        return _from_json_schema(root, target, (*visited_refs, path))
    for keyword in ("oneOf", "anyOf", "allOf"):
        branches = [branch for branch in schema.get(keyword, ()) if branch.get("type") != "null"]
        if len(branches) == 1:
            return convert(schema | {keyword: ()} | branches[0])
    properties = schema.get("properties", {})
    return {
        "type": schema.get("connect.type"),
        "name": schema.get("title"),
        "default": schema.get("default"),
        "parameters": schema.get("connect.parameters"),
        "fields": [{**convert(part), "field": name} for name, part in properties.items()],
        "items": convert(schema.get("items")),
        "values": convert(schema.get("additionalProperties")),
    }


@lru_cache(maxsize=256)
def _compile_cached(text: bytes) -> tuple[_TypeWrapper | None, Encoding]:
    schema = orjson.loads(text)
    columns = _fields_by_name(_fields_by_name(schema).get("before", {}))
    defaults = {
        name: _apply_wrapper(_compile_wrapper(field_schema), field_schema.get("default"))
        for name, field_schema in columns.items()
    }
    return _compile_wrapper(schema), Encoding(defaults=defaults)


def _fields_by_name(schema: _Schema) -> dict[str, _Schema]:
    return {field.get("field"): field for field in schema.get("fields", ())}


def _compile_wrapper(schema: _Schema) -> _TypeWrapper | None:
    """Builds a function that applies a schema's logical types, or returns None if it has none."""
    if logical_type := CONNECT_LOGICAL_TYPES.get(schema.get("name", "")):
        return partial(_wrap_logical_type, logical_type)
    if schema.get("name") == _DECIMAL_TYPE_NAME:
        return partial(_decode_decimal, (schema.get("parameters") or {}).get("scale"))
    if schema.get("type") == "bytes":
        return partial(b64decode, validate=True)
    if schema.get("items") and (wrap_item := _compile_wrapper(schema["items"])):
        return lambda values: [_apply_wrapper(wrap_item, value) for value in values]
    if schema.get("values") and (wrap_value := _compile_wrapper(schema["values"])):
        return lambda values: {
            key: _apply_wrapper(wrap_value, value) for key, value in dict(values).items()
        }
    wrappers = {
        name: wrap_field
        for name, field_schema in _fields_by_name(schema).items()
        if (wrap_field := _compile_wrapper(field_schema))
    }
    return partial(_wrap_record_fields, wrappers) if wrappers else None


def _wrap_logical_type(logical_type: type, value: Any) -> Any:
    """Wraps a value in its logical type, accepting numbers encoded as strings or floats."""
    is_number = re.fullmatch(r"-?\d+", value) if type(value) is str else type(value) is float
    return logical_type(value) if is_number or issubclass(logical_type, type(value)) else value


def _apply_wrapper(wrap: _TypeWrapper | None, value: Any) -> Any:
    try:
        return value if wrap is None or value is None else wrap(value)
    except ArithmeticError, TypeError, ValueError:
        return InvalidValue(f"{value!r} does not match its schema")


def _wrap_record_fields(
    wrappers: Mapping[str, _TypeWrapper], record: dict[str, Any]
) -> dict[str, Any]:
    for name, wrap in wrappers.items():
        if name in record:
            record[name] = _apply_wrapper(wrap, record[name])
    return record


def _decode_decimal(scale: Any, value: Any) -> Decimal | float:
    if isinstance(value, str) and value:
        return decode_scaled_decimal(b64decode(value, validate=True), int(scale))
    return value if isinstance(value, float) else Decimal(value)  # decimal.format=NUMERIC
