"""Finds an entity in the raw Kafka messages stored with dead letters."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import product
from typing import Any
from uuid import UUID

import pyarrow as pa

from tondo.app.governance.erasure.policy.matching import KeyMatch, KeyMatcher
from tondo.features.definitions.subject import Key, Subject
from tondo.features.erasures.pattern_search import PatternSet
from tondo.features.stream.message_letters import (
    BINARY_COLUMNS,
    MESSAGE_FIELD,
    decode_binary_fields,
)

_JSON_ESCAPE_PATTERN = re.compile(rb'(?:\\u[0-9a-fA-F]{4}|\\["\\/bfnrt])+')
_MAX_ESCAPE_DEPTH = 4


def is_in_logged_message(
    subject: Subject, row: Mapping[str, Any], other_keys: frozenset[str]
) -> bool:
    """Like ``match_dead_letters``, for a dead letter in an event log."""
    return _contains_key(subject, {**row, **decode_binary_fields(row[MESSAGE_FIELD])}, other_keys)


def match_dead_letters(
    subject: Subject, dead_letters: pa.Table, other_keys: frozenset[str] = frozenset()
) -> pa.Array:
    """Returns a mask of the dead letters whose raw message has the subject's key.

    The key does not count inside one of ``other_keys``.
    """
    matches = [_contains_key(subject, row, other_keys) for row in dead_letters.to_pylist()]
    return pa.array(matches, pa.bool_())


def texts_with_key(subject: Subject, texts: Iterable[str]) -> pa.Array:
    """Marks the texts that mention a key. Numeric keys are ignored, as they match by chance."""
    finders = _create_finders(subject.keys, frozenset())
    values = ((finder.find([text.encode()]) for finder in finders) for text in texts)
    keys = (subject.keys.intersection(product(*each)) for each in values)
    return pa.array([not all(map(_is_numeric, each)) for each in keys], pa.bool_())


def _contains_key(
    subject: Subject, dead_letter: Mapping[str, Any], other_keys: frozenset[str]
) -> bool:
    if not subject.columns:
        return False
    parts = [
        form
        for name in BINARY_COLUMNS
        if dead_letter.get(name)
        for form in _unescape_layers(dead_letter[name])
    ]
    # A dead letter with a readable key has a known owner, so only a whole field counts as a match.
    # A numeric key does not, because it could equal any amount.
    has_key = all(dead_letter.get(name) is not None for names in subject.columns for name in names)
    finders = _create_finders(subject.keys, other_keys)
    values = (finder.find(parts, whole_fields=has_key) for finder in finders)
    keys = subject.keys.intersection(product(*values))
    return any(not (has_key and _is_numeric(key)) for key in keys)


def _is_numeric(key: Key) -> bool:
    return all(str(part).lstrip("-").isdecimal() for part in key)


class _ValueFinder:
    """Finds the values of one key column in raw messages, in text and binary encodings."""

    def __init__(self, values: Iterable[Any], other_keys: Iterable[str]) -> None:
        self._by_text, self._by_uuid, self._by_binary = (
            defaultdict[bytes, set[Any]](set) for _ in range(3)
        )
        for value in values:
            for encoding in _text_encodings(str(value)):
                self._by_text[encoding].add(value)
            for encoding in _binary_encodings(value):
                self._by_binary[encoding].add(value)
            with suppress(ValueError):
                uuid = UUID(str(value)).bytes
                self._by_uuid[uuid].add(value)
                self._by_uuid[b64encode(uuid)].add(value)
        self._text_matcher = KeyMatcher(
            list(self._by_text), (each for key in other_keys for each in _text_encodings(key))
        )
        self._uuids, self._binaries = PatternSet(self._by_uuid), PatternSet(self._by_binary)

    def find(self, parts: Sequence[bytes], *, whole_fields: bool = False) -> set[Any]:
        """Returns the values that occur in any part of a message."""
        values = set[Any]()
        for data in parts:
            for text, match in self._text_matcher.iter_matches(data, is_value=True):
                is_field = data == text or b'"%s"' % text in data
                if match is KeyMatch.KEY and (is_field or not whole_fields):
                    values.update(self._by_text[text])
            values.update(*(self._by_uuid[e] for _, e in self._uuids.find(data)))
            if _is_binary(data):
                values.update(*(self._by_binary[e] for _, e in self._binaries.find(data)))
        return values


@lru_cache(maxsize=1)
def _create_finders(keys: frozenset[Key], other_keys: frozenset[str]) -> list[_ValueFinder]:
    return [_ValueFinder(set(values), other_keys) for values in zip(*keys, strict=True)]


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


def _text_encodings(text: str) -> list[bytes]:
    encodings = [text.encode(), text.encode().decode("latin-1").encode()]  # second form: headers
    if max(text, default="") <= "\xff":
        encodings.append(text.encode("latin-1"))
    return encodings


def _binary_encodings(value: Any) -> list[bytes]:
    """Returns a value's Avro and Protobuf encodings."""
    if isinstance(value, int):
        return [_encode_varint(value << 1 ^ value >> 63), _encode_varint(value % 2**64)]
    utf8_bytes = str(value).encode()
    return [_encode_varint(factor * len(utf8_bytes)) + utf8_bytes for factor in (1, 2)]


def _is_binary(data: bytes) -> bool:
    text = "".join(data.decode(errors="surrogateescape").split())
    return not (text.isprintable() or text.startswith('{"'))


def _encode_varint(number: int) -> bytes:
    return (
        bytes([number])
        if number < 128
        else bytes([number & 127 | 128]) + _encode_varint(number >> 7)
    )
