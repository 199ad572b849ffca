"""Reads the subset of Universal Binary JSON that XGBoost writes."""

from __future__ import annotations

import struct
from typing import Any

import numpy as np

from tondo.features.errors import DamagedData

_NUMBER_FORMATS = {b"i": "b", b"U": "B", b"I": "h", b"l": "i", b"L": "q", b"d": "f", b"D": "d"}
"""Maps numeric type markers to ``struct`` format codes. All values are big-endian."""
_LITERALS = {b"Z": None, b"T": True, b"F": False}
_MAX_DEPTH = 32


def read_ubjson(content: bytes) -> Any:
    """Parses UBJSON into dictionaries and lists, with NumPy arrays for numeric data.

    Raises DamagedData if the content is truncated, invalid or nested too deeply.
    """
    parser = _UbjsonParser(content)
    value = parser.value(parser.read_marker(), 0)
    if parser.left:
        raise DamagedData(f"{parser.left} unexpected bytes follow the end of the model")
    return value


class _UbjsonParser:
    def __init__(self, content: bytes) -> None:
        self._content = content
        self._offset = 0

    @property
    def left(self) -> int:
        return len(self._content) - self._offset

    def read_marker(self) -> bytes:
        return self._read_bytes(1)

    def value(self, marker: bytes, depth: int) -> Any:
        if depth > _MAX_DEPTH:
            raise DamagedData(f"the data is nested deeper than {_MAX_DEPTH} levels")
        if marker in _NUMBER_FORMATS:
            return self._read_number(marker)
        if marker in _LITERALS:
            return _LITERALS[marker]
        if marker == b"S":
            return self._read_string()
        if marker == b"{":
            return self._read_object(depth)
        if marker == b"[":
            return self._read_array(depth)
        raise DamagedData(f"invalid type marker {marker!r} at byte {self._offset - 1}")

    def _read_bytes(self, size: int) -> bytes:
        if not 0 <= size <= self.left:
            raise DamagedData(f"the file is truncated: {size} bytes needed, {self.left} left")
        self._offset += size
        return self._content[self._offset - size : self._offset]

    def _read_number(self, marker: bytes) -> Any:
        struct_format = f">{_NUMBER_FORMATS[marker]}"
        return struct.unpack(struct_format, self._read_bytes(struct.calcsize(struct_format)))[0]

    def _read_size(self) -> int:
        marker = self.read_marker()
        if marker not in _NUMBER_FORMATS or marker in b"dD":
            raise DamagedData(f"{marker!r} is not a valid size type")
        return int(self._read_number(marker))

    def _read_string(self) -> str:
        return self._read_bytes(self._read_size()).decode()

    def _read_object(self, depth: int) -> dict[str, Any]:
        values: dict[str, Any] = {}
        while self._content[self._offset : self._offset + 1] != b"}":
            name = self._read_string()
            if name in values:
                raise DamagedData(f"duplicate key {name!r}")
            values[name] = self.value(self.read_marker(), depth + 1)
        self._offset += 1
        return values

    def _read_array(self, depth: int) -> Any:
        marker = self.read_marker()
        if marker == b"$":
            return self._read_typed_array()
        if marker == b"#":
            size = self._read_size()
            if not 0 <= size <= self.left:
                raise DamagedData(f"invalid array length {size}: only {self.left} bytes remain")
            return [self.value(self.read_marker(), depth + 1) for _ in range(size)]
        values = []
        while marker != b"]":
            values.append(self.value(marker, depth + 1))
            marker = self.read_marker()
        return values

    def _read_typed_array(self) -> Any:
        kind = self.read_marker()
        if kind not in _NUMBER_FORMATS or self.read_marker() != b"#":
            raise DamagedData(
                f"invalid typed array of {kind!r}: expected a numeric type and a count"
            )
        dtype = np.dtype(f">{_NUMBER_FORMATS[kind]}")
        return np.frombuffer(self._read_bytes(self._read_size() * dtype.itemsize), dtype)
