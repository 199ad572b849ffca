"""Decodes message keys as strings for the ``kafka.key`` column."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any

import orjson

from tondo.features.errors import Unavailable
from tondo.features.reading.format import Format
from tondo.features.stream.topics.columns import ColumnExtractor
from tondo.features.stream.topics.decoding import Decode, Headers
from tondo.features.stream.topics.logical import InvalidValue, Long

_SCHEMA_PREFIX_PATTERN = re.compile(rb'[\0\1]|\{\s*"schema"\s*:.*"payload"', re.DOTALL)
_STRING_READER = ColumnExtractor("key", "str", Format(), None)
_UNDECODABLE_KEY = InvalidValue(
    "the message key must be UTF-8 text or encoded with a known schema",
    "Check stream.registry_url, or use a field from the message value instead.",
)


def decode_key(decoder: Decode, key: bytes, headers: Headers) -> str | InvalidValue | None:
    """Returns a message key as a string.

    A plain key is decoded as UTF-8. A key with a schema becomes its only field's value, or JSON if
    it has several fields. Raises Unavailable if the schema registry is unreachable.
    """
    if not key:
        return None
    if not (_SCHEMA_PREFIX_PATTERN.match(key) or "__key_schema_id" in dict(headers)):
        with suppress(UnicodeDecodeError):
            return key.decode()
        return _UNDECODABLE_KEY
    try:
        value, _ = decoder.parse(key, headers, "key")
    except Unavailable:
        raise
    except Exception:  # keys may have any format
        return _UNDECODABLE_KEY
    fields = value if type(value) is dict else {"": value}
    parts = {name: _convert_key_field(part) for name, part in fields.items()}
    if errors := [part for part in parts.values() if type(part) is InvalidValue]:
        return InvalidValue(errors[0].what, "Use a field from the message value instead.")
    key_value = parts.popitem()[1] if len(parts) == 1 else parts
    return (
        key_value
        if key_value is None or isinstance(key_value, str)
        else orjson.dumps(key_value).decode()
    )


def _convert_key_field(value: Any) -> Any:
    """Returns a number unchanged, and converts any other value to a string."""
    return value if type(value) in (int, Long, float, bool) else _STRING_READER([{"key": value}])[0]
