"""Finds an entity in the raw Kafka messages stored with dead letters."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any
from uuid import UUID

import pyarrow as pa

from tondo.app.erasure.policy.matching import KeyMatch, KeyMatcher
from tondo.features.definitions.subject import Subject
from tondo.features.stream.message_letters import (
    BINARY_COLUMNS,
    MESSAGE_FIELD,
    decode_binary_fields,
)

_JSON_ESCAPE_PATTERN = re.compile(rb'(?:\\u[0-9a-fA-F]{4}|\\["\\/bfnrt])+')
_MAX_ESCAPE_DEPTH = 4


def is_in_logged_message(subject: Subject, row: Mapping[str, Any]) -> bool:
    """Checks whether an event log row is a dead letter that contains the subject's key."""
    return MESSAGE_FIELD in row and _contains_key(
        subject, {**row, **decode_binary_fields(row[MESSAGE_FIELD])}
    )


def match_dead_letters(subject: Subject, dead_letters: pa.Table) -> pa.Array:
    """Returns a mask of the dead letters whose raw message contains the subject's key."""
    return pa.array([_contains_key(subject, row) for row in dead_letters.to_pylist()], pa.bool_())


def _contains_key(subject: Subject, dead_letter: Mapping[str, Any]) -> bool:
    # A numeric key could match any amount, so search only dead letters whose key is unknown.
    is_numeric = all(str(part).lstrip("-").isdecimal() for part in subject.values)
    has_key = all(dead_letter.get(name) is not None for names in subject.columns for name in names)
    if not subject.columns or (is_numeric and has_key):
        return False
    parts = [
        form
        for name in BINARY_COLUMNS
        if dead_letter.get(name)
        for form in _unescape_layers(dead_letter[name])
    ]
    return all(any(_contains_value(data, value) for data in parts) for value in subject.values)


def _unescape_layers(data: bytes) -> Iterator[bytes]:
    """Yields ``data``, then the result of decoding each nested layer of JSON escapes."""
    yield data
    for _ in range(_MAX_ESCAPE_DEPTH):
        data, count = _JSON_ESCAPE_PATTERN.subn(
            lambda m: _encode_utf8(json.loads(b'"%s"' % m[0])), data
        )
        if not count:
            return
        yield data


def _encode_utf8(text: str) -> bytes:
    return text.encode(errors="replace")


def _contains_value(data: bytes, value: Any) -> bool:
    text = str(value)
    encodings = [text.encode(), text.encode().decode("latin-1").encode()]  # second form: headers
    if max(text, default="") <= "\xff":
        encodings.append(text.encode("latin-1"))
    with suppress(ValueError):
        if UUID(text).bytes in data or b64encode(UUID(text).bytes) in data:
            return True
    if KeyMatcher(encodings).match(data) is KeyMatch.KEY:
        return True
    if not _is_binary(data):
        return False
    if isinstance(value, int):  # Avro and Protobuf integer encodings
        return (
            _encode_varint(value << 1 ^ value >> 63) in data
            or _encode_varint(value % 2**64) in data
        )
    utf8_bytes = text.encode()
    return any(_encode_varint(factor * len(utf8_bytes)) + utf8_bytes in data for factor in (1, 2))


def _is_binary(data: bytes) -> bool:
    text = "".join(data.decode(errors="surrogateescape").split())
    return not (text.isprintable() or text.startswith('{"'))


def _encode_varint(number: int) -> bytes:
    return (
        bytes([number])
        if number < 128
        else bytes([number & 127 | 128]) + _encode_varint(number >> 7)
    )
