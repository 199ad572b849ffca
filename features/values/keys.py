"""Collision-free binary encoding of entity keys."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from tondo.features.compiled import native

KEYLESS_PART = 0
"""The stored key of an entity that has no key columns. Stores do not accept an empty key."""
_SIGN_BIT = 1 << 63
_STRING_PREFIXES = [b"s" + length.to_bytes(4, "big") for length in range(256)]
"""Precomputed prefixes for string key parts, indexed by byte length."""


def key_bytes(values: Sequence[Any]) -> bytes | None:
    """Encodes key parts (str, int, bool or epoch µs) as bytes. Returns None if any is null.

    Every part is prefixed with its type, and a string also with its length, so keys never collide.
    """
    parts = []
    for value in values or (KEYLESS_PART,):
        if value is None:
            return None
        parts.append(_encode_part(value))
    return b"".join(parts)


def decode_key(key: bytes) -> list[str | int]:
    """Returns the parts that ``key_bytes`` encoded."""
    parts: list[str | int] = []
    while key:
        if key.startswith(b"s"):
            end = 5 + int.from_bytes(key[1:5], "big")
            parts.append(key[5:end].decode())
        elif key.startswith(b"b"):
            end = 2
            parts.append(bool(key[1]))
        else:
            end = 9
            parts.append(int.from_bytes(key[1:end], "big") - _SIGN_BIT)
        key = key[end:]
    return parts


def key_reader(names: Sequence[str]) -> Callable[[Mapping[str, Any]], bytes | None]:
    """Returns a function that extracts and encodes a row's key from the given columns."""
    if not names:
        constant_key = key_bytes(())
        return lambda _row: constant_key
    if native is not None:
        return partial(native.key, tuple(names))
    if len(names) > 1:
        return lambda row: key_bytes([row[name] for name in names])
    (column,) = names

    def read_key(row: Mapping[str, Any]) -> bytes | None:
        value = row[column]
        return None if value is None else _encode_part(value)

    return read_key


def _encode_part(value: Any) -> bytes:
    if isinstance(value, str):
        text = value.encode()
        length = len(text)
        return (
            _STRING_PREFIXES[length] if length < 256 else b"s" + length.to_bytes(4, "big")
        ) + text
    if isinstance(value, bool):
        return b"b\x01" if value else b"b\x00"
    return b"i" + (int(value) + _SIGN_BIT).to_bytes(8, "big")
