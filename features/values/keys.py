# compiled with mypyc
"""Collision-free binary encoding of entity keys."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, final

KEYLESS_PART: Final = 0
"""The stored key of an entity that has no key columns. Stores do not accept an empty key."""
_SIGN_BIT: Final = 1 << 63
_STRING_PREFIXES: Final = [b"s" + length.to_bytes(4, "big") for length in range(256)]
"""Precomputed prefixes for string key parts, indexed by byte length."""


def key_bytes(values: Sequence[Any]) -> bytes | None:
    """Encodes key parts (str, int, bool or epoch µs) as bytes. Returns None if any is null.

    Every part is prefixed with its type, and a string also with its length, so keys never collide.
    """
    key = b""
    for value in values or (KEYLESS_PART,):
        if value is None:
            return None
        key += _encode_part(value)
    return key


def column_keys(columns: list[list[Any]]) -> list[bytes]:
    """Encodes each row's key, given one or more columns without nulls."""
    keys = [_encode_part(value) for value in columns[0]]
    for column in columns[1:]:
        keys = [key + _encode_part(column[row]) for row, key in enumerate(keys)]
    return keys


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


@final
class KeyReader:
    """Takes an entity's key from the given columns of a row."""

    def __init__(self, names: Sequence[str]) -> None:
        self.names: Final = list(names)

    def read(self, row: Mapping[str, Any]) -> bytes | None:
        """Returns the encoded key, or None if any of its columns is null."""
        if len(self.names) != 1:
            return key_bytes([row[name] for name in self.names])
        value = row[self.names[0]]
        return None if value is None else _encode_part(value)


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
