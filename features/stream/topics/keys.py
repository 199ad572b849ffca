"""Reads the key of a message as text, for the column ``kafka.key``."""

from __future__ import annotations

import re
from contextlib import suppress
from uuid import UUID

import orjson

from tondo.features.errors import Unavailable
from tondo.features.stream.topics.decoding import Decode, Headers
from tondo.features.stream.topics.logical import Refused

_HAS_SCHEMA = re.compile(rb'[\0\1]|\{\s*"schema"\s*:.*"payload"', re.DOTALL)
_BINARY = Refused(
    "the key is neither UTF-8 text nor written with a known schema",
    "Check stream.registry_url, or read a field of the value instead.",
)


def key_text(decode: Decode, key: bytes, headers: Headers) -> str | Refused | None:
    """Text as it is; with a schema, its single value or else JSON. Raises Unavailable."""
    if not key:
        return None
    if not (_HAS_SCHEMA.match(key) or "__key_schema_id" in dict(headers)):
        with suppress(UnicodeDecodeError):
            return key.decode()
        return _BINARY
    try:
        value, _ = decode.parse(key, headers, "key")
    except Unavailable:
        raise
    except Exception:  # keys may have any format
        return _BINARY
    if isinstance(value, dict) and len(value) == 1:
        (value,) = value.values()
    if isinstance(value, str | UUID):
        return str(value)
    return None if value is None else orjson.dumps(value, default=str).decode()
