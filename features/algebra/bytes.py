# compiled with mypyc
"""Binary encoding of partial aggregates: type-tagged values and variable-length integers.

Every value has exactly one encoding, so equal partials have equal bytes.
"""

from __future__ import annotations

from typing import Any, Final, final

from librt.strings import (
    BytesWriter,
    read_f64_le,
    read_i64_le,
    write_f64_le,
    write_i64_le,
    write_u32_le,
)
from mypy_extensions import i64, mypyc_attr, u8, u32

from tondo.features.errors import DamagedData

INLINE_BIAS: Final = 64
"""Integers from −64 to 127 take one byte."""
SIZE_TAG_BASE: Final = 192
"""A large integer's first byte is this base plus its length, or 255 if a length follows."""
LONG_SIZE_TAG: Final = 255
_MAX_LIST_DEPTH: Final = 8
"""Compiled code has no recursion limit, so damaged data could otherwise overflow the stack."""


@final
@mypyc_attr(acyclic=True)
class BinaryWriter:
    """Encodes values in the binary format of partial aggregates."""

    def __init__(self) -> None:
        self._buffer = BytesWriter()

    def integer(self, number: int) -> None:
        """Writes a variable-length integer.

        Small values take one byte. Larger values are written as length-prefixed two's complement.
        """
        buffer = self._buffer
        if -INLINE_BIAS <= number < SIZE_TAG_BASE - INLINE_BIAS:
            buffer.append(u8(number + INLINE_BIAS))
            return
        size: i64 = ((number if number >= 0 else ~number).bit_length() >> 3) + 1
        if SIZE_TAG_BASE + size < LONG_SIZE_TAG:
            buffer.append(u8(SIZE_TAG_BASE + size))
        else:
            buffer.append(u8(LONG_SIZE_TAG))
            self.integer(size)
        if size <= 8:
            write_i64_le(buffer, number)
            buffer.truncate(len(buffer) - 8 + size)
        else:
            buffer.write(number.to_bytes(size, "little", signed=True))

    def time(self, time: i64) -> None:
        """Writes a timestamp (µs) as eight bytes."""
        write_i64_le(self._buffer, time)

    def word(self, number: i64) -> None:
        """Writes a count or an offset as four bytes."""
        write_u32_le(self._buffer, u32(number))

    def set_word(self, offset: i64, number: i64) -> None:
        """Overwrites the four bytes at an offset."""
        for index in range(i64(4)):
            self._buffer[offset + index] = u8(number >> 8 * index & 255)

    def written(self, data: bytes) -> None:
        """Appends bytes that are already encoded."""
        self._buffer.write(data)

    def raw(self, data: bytes) -> None:
        """Writes length-prefixed bytes."""
        self.integer(len(data))
        self._buffer.write(data)

    def value(self, value: Any) -> None:
        """Writes None, a bool, int, float, str or bytes, or a list of them, with a type tag."""
        buffer = self._buffer
        if isinstance(value, float):
            buffer.append(u8(ord("f")))
            write_f64_le(buffer, value)
        elif value is None:
            buffer.append(u8(ord("n")))
        elif isinstance(value, bool):
            buffer.append(u8(ord("T") if value else ord("F")))
        elif isinstance(value, int):
            buffer.append(u8(ord("i")))
            self.integer(value)
        elif isinstance(value, str):
            buffer.append(u8(ord("s")))
            self.raw(value.encode())
        elif isinstance(value, bytes):
            buffer.append(u8(ord("b")))
            self.raw(value)
        else:
            buffer.append(u8(ord("l")))
            self.integer(len(value))
            for item in value:
                self.value(item)

    def size(self) -> i64:
        """Returns the number of bytes written so far."""
        return len(self._buffer)

    def done(self) -> bytes:
        """Returns the bytes written so far, and starts again."""
        data = self._buffer.getvalue()
        self._buffer.truncate(0)
        return data


@final
@mypyc_attr(acyclic=True)
class BinaryReader:
    """Decodes the binary format of partial aggregates. Raises DamagedData for invalid input."""

    def __init__(self, data: bytes, offset: i64 = 0) -> None:
        self.data: Final = data
        self.offset = offset

    def skip(self, size: i64) -> i64:
        """Consumes some bytes, and returns the offset of the first."""
        offset = self.offset
        if offset < 0 or size < 0 or size > len(self.data) - offset:
            raise damaged_partial_error()
        self.offset = offset + size
        return offset

    def _byte(self) -> i64:
        return self.data[self.skip(1)]

    def integer(self) -> int:
        """Reads a variable-length integer."""
        tag = self._byte()
        return tag - INLINE_BIAS if tag < SIZE_TAG_BASE else self._long_integer(tag)

    def _long_integer(self, tag: i64) -> int:
        size = tag - SIZE_TAG_BASE
        if tag == LONG_SIZE_TAG:
            is_repeated = self.offset < len(self.data) and self.data[self.offset] == LONG_SIZE_TAG
            size = 0 if is_repeated else self.count()
        if size == 0:
            raise damaged_partial_error()
        end = self.skip(size) + size
        if size <= 8 <= end:  # the shift drops the bytes before the number, and keeps its sign
            return read_i64_le(self.data, end - 8) >> 64 - 8 * size
        return int.from_bytes(self.data[end - size : end], "little", signed=True)

    def count(self) -> i64:
        """Reads the number of the items that follow."""
        count = self.integer()
        if not 0 <= count <= len(self.data) - int(self.offset):
            raise damaged_partial_error()
        return count

    def time(self) -> i64:
        """Reads a timestamp (µs)."""
        return read_i64_le(self.data, self.skip(8))

    def raw(self) -> bytes:
        """Reads length-prefixed bytes."""
        size = self.count()
        start = self.skip(size)
        return self.data[start : start + size]

    def value(self, depth: i64 = 0) -> Any:
        """Reads a tagged value: None, a bool, int, float, str or bytes, or a list of them."""
        kind = self._byte()
        if kind == ord("f"):
            return read_f64_le(self.data, self.skip(8))
        if kind == ord("n"):
            return None
        if kind == ord("i"):
            return self.integer()
        if kind == ord("s"):
            return self._string()
        if kind == ord("T") or kind == ord("F"):
            return kind == ord("T")
        if kind == ord("b"):
            return self.raw()
        if kind == ord("l") and depth < _MAX_LIST_DEPTH:
            return [self.value(depth + 1) for _ in range(self.count())]
        raise damaged_partial_error()

    def _string(self) -> str:
        try:
            return self.raw().decode()
        except UnicodeDecodeError:
            raise damaged_partial_error() from None


def encode_integer(number: int) -> bytes:
    """Returns the bytes that ``BinaryWriter.integer`` writes."""
    out = BinaryWriter()
    out.integer(number)
    return out.done()


def damaged_partial_error() -> DamagedData:
    """Returns the error to raise when a partial aggregate cannot be decoded."""
    return DamagedData(
        "a stored partial aggregate is damaged", "Materialize the view again with --full."
    )
