"""Binary encoding of partial aggregates: type-tagged values and variable-length integers.

Every value has exactly one encoding, so equal partials have equal bytes.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from tondo.features.compiled import native
from tondo.features.errors import DamagedData

_FLOAT_STRUCT = struct.Struct("<d")
_TIME_STRUCT = struct.Struct("<q")
_TIME_PAIR_STRUCT = struct.Struct("<qq")
_PLAIN_EVENT_STRUCT = struct.Struct("<qq2xd")
"""The most common event layout: two timestamps, no sequence number and a float value."""
_COUNTED_FLOAT_STRUCT = struct.Struct("<xdB")
"""A tagged float, followed by an integer that takes one byte."""
INLINE_BIAS = 64
"""Integers from −64 to 127 take one byte."""
SIZE_TAG_BASE = 192
"""A large integer's first byte is this base plus its length, or 255 if a length follows."""
LONG_SIZE_TAG = 255


class BinaryWriter:
    """Encodes values in the binary format of partial aggregates."""

    __slots__ = ("_buffer",)

    def __init__(self) -> None:
        self._buffer = bytearray()

    def integer(self, number: int) -> None:
        """Writes a variable-length integer.

        Small values take one byte. Larger values are written as length-prefixed two's complement.
        """
        if -INLINE_BIAS <= number < SIZE_TAG_BASE - INLINE_BIAS:
            self._buffer.append(number + INLINE_BIAS)
            return
        size = ((number if number >= 0 else ~number).bit_length() >> 3) + 1
        if SIZE_TAG_BASE + size < LONG_SIZE_TAG:
            self._buffer.append(SIZE_TAG_BASE + size)
        else:
            self._buffer.append(LONG_SIZE_TAG)
            self.integer(size)
        self._buffer += number.to_bytes(size, "little", signed=True)

    def integers(self, *numbers: int) -> None:
        """Writes several integers."""
        buffer = self._buffer
        for number in numbers:
            if -INLINE_BIAS <= number < SIZE_TAG_BASE - INLINE_BIAS:
                buffer.append(number + INLINE_BIAS)
            else:
                self.integer(number)

    def time(self, time: int) -> None:
        """Writes a timestamp (µs) as eight bytes."""
        self._buffer += _TIME_STRUCT.pack(time)

    def times(self, one: int, other: int) -> None:
        """Writes two timestamps (µs)."""
        self._buffer += _TIME_PAIR_STRUCT.pack(one, other)

    def written(self, data: bytes) -> None:
        """Appends bytes that are already encoded."""
        self._buffer += data

    def raw(self, data: bytes) -> None:
        """Writes length-prefixed bytes."""
        self.integer(len(data))
        self._buffer += data

    def value(self, value: Any) -> None:
        """Writes None, a bool, int, float, str or bytes, or a list of them, with a type tag."""
        if value is None:
            self._buffer += b"n"
        elif isinstance(value, bool):
            self._buffer += b"T" if value else b"F"
        elif isinstance(value, int):
            self._buffer += b"i"
            self.integer(value)
        elif isinstance(value, float):
            self._buffer += b"f" + _FLOAT_STRUCT.pack(value)
        elif isinstance(value, str):
            self._buffer += b"s"
            self.raw(value.encode())
        elif isinstance(value, bytes):
            self._buffer += b"b"
            self.raw(value)
        else:
            self._list(value)

    def _list(self, values: Sequence[Any]) -> None:
        self._buffer += b"l"
        self.integer(len(values))
        for value in values:
            self.value(value)

    def done(self) -> bytes:
        """Returns the bytes written so far."""
        return bytes(self._buffer)


encode_time: Callable[[int], bytes] = _TIME_STRUCT.pack
"""Returns the bytes that ``BinaryWriter.time`` writes."""


class PythonReader:
    """Decodes the binary format of partial aggregates. Raises DamagedData for invalid input."""

    __slots__ = ("_data", "_offset")

    def __init__(self, data: bytes, offset: int = 0) -> None:
        self._data = data
        self._offset = offset

    def integer(self) -> int:
        """Reads a variable-length integer."""
        offset = self._offset
        try:
            tag = self._data[offset]
        except IndexError:
            raise damaged_partial_error() from None
        self._offset = offset = offset + 1
        if tag < SIZE_TAG_BASE:
            return tag - INLINE_BIAS
        size = tag - SIZE_TAG_BASE if tag < LONG_SIZE_TAG else self.integer()
        offset = self._offset
        end = offset + size
        if size < 1 or end > len(self._data):
            raise damaged_partial_error()
        self._offset = end
        return int.from_bytes(self._data[offset:end], "little", signed=True)

    def integers(self, count: int) -> list[int]:
        """Reads ``count`` integers."""
        data, offset, numbers = self._data, self._offset, []
        for _ in range(count):
            tag = data[offset] if offset < len(data) else SIZE_TAG_BASE
            offset += 1
            if tag < SIZE_TAG_BASE:
                numbers.append(tag - INLINE_BIAS)
                continue
            end = offset + tag - SIZE_TAG_BASE
            if offset < end <= len(data) and tag < LONG_SIZE_TAG:
                numbers.append(int.from_bytes(data[offset:end], "little", signed=True))
                offset = end
            else:  # very large, or damaged
                self._offset = offset - 1
                numbers.append(self.integer())
                offset = self._offset
        self._offset = offset
        return numbers

    def event_entry(self) -> tuple[int, int, Any, Any]:
        """Reads a ``first`` or ``last`` entry: (event time, available time, sequence, value)."""
        offset = self._offset
        if (
            self._data[offset + _TIME_PAIR_STRUCT.size : offset + _TIME_PAIR_STRUCT.size + 2]
            == b"nf"
        ):
            try:
                event_time, available_at, value = _PLAIN_EVENT_STRUCT.unpack_from(
                    self._data, offset
                )
            except struct.error:
                raise damaged_partial_error() from None
            self._offset = offset + _PLAIN_EVENT_STRUCT.size
            return event_time, available_at, None, value
        return (*self.times(), self.value(), self.value())

    def time(self) -> int:
        """Reads a timestamp (µs)."""
        offset = self._offset
        self._offset = offset + _TIME_STRUCT.size
        try:
            (time,) = _TIME_STRUCT.unpack_from(self._data, offset)
        except struct.error:
            raise damaged_partial_error() from None
        return int(time)

    def times(self) -> tuple[int, int]:
        """Reads two timestamps (µs)."""
        offset = self._offset
        self._offset = offset + _TIME_PAIR_STRUCT.size
        try:
            first, second = _TIME_PAIR_STRUCT.unpack_from(self._data, offset)
        except struct.error:
            raise damaged_partial_error() from None
        return first, second

    def timestamps(self, count: int) -> tuple[int, ...]:
        """Reads ``count`` timestamps (µs)."""
        offset = self._offset
        self._offset = offset + _TIME_STRUCT.size * count
        try:
            return struct.unpack_from(f"<{count}q", self._data, offset)
        except struct.error:
            raise damaged_partial_error() from None

    def raw(self) -> bytes:
        """Reads length-prefixed bytes."""
        size = self.integer()
        end = self._offset + size
        if size < 0 or end > len(self._data):
            raise damaged_partial_error()
        data = self._data[self._offset : end]
        self._offset = end
        return bytes(data)

    def value(self) -> Any:
        """Reads a tagged value: None, a bool, int, float, str or bytes, or a list of them."""
        offset = self._offset
        kind = self._data[offset : offset + 1]
        self._offset = offset = offset + 1
        if kind == b"f":
            self._offset = offset + _FLOAT_STRUCT.size
            try:
                return _FLOAT_STRUCT.unpack_from(self._data, offset)[0]
            except struct.error:
                raise damaged_partial_error() from None
        if kind == b"n":
            return None
        if kind == b"i":
            return self.integer()
        if kind == b"s":
            return self._read_string()
        if kind in (b"T", b"F"):
            return kind == b"T"
        if kind == b"b":
            return self.raw()
        if kind == b"l":
            return [self.value() for _ in range(self.integer())]
        raise damaged_partial_error()

    def peek(self, size: int) -> bytes:
        """Returns up to ``size`` bytes without consuming them."""
        return self._data[self._offset : self._offset + size]

    def value_counts(self, size: int) -> dict[Any, int]:
        """Reads ``size`` pairs of a tagged value and its count."""
        data, start = self._data, self._offset
        # Floats or small integers with small counts have a fixed width, and are read all at once.
        tag = data[start : start + 1]
        width = _COUNTED_FLOAT_STRUCT.size if tag == b"f" else 3
        block = data[start : start + width * size]
        counts = block[width - 1 :: width]
        if 0 < size == len(counts) and block[::width] == tag * size and max(counts) < SIZE_TAG_BASE:
            if tag == b"f":
                self._offset += len(block)
                return {x: n - INLINE_BIAS for x, n in _COUNTED_FLOAT_STRUCT.iter_unpack(block)}
            if tag == b"i" and max(numbers := block[1::3]) < SIZE_TAG_BASE:
                self._offset += len(block)
                return {x - INLINE_BIAS: counts[i] - INLINE_BIAS for i, x in enumerate(numbers)}
        return {self.value(): self.integer() for _ in range(size)}

    def skip_if_next(self, data: bytes) -> bool:
        """Skips ``data`` if the input continues with it, and returns whether it did."""
        if not self._data.startswith(data, self._offset):
            return False
        self._offset += len(data)
        return True

    def _read_string(self) -> str:
        try:
            return self.raw().decode()
        except UnicodeDecodeError:
            raise damaged_partial_error() from None

    @property
    def offset(self) -> int:
        """The offset of the next value."""
        return self._offset


if TYPE_CHECKING:
    BinaryReader = PythonReader
else:
    BinaryReader = getattr(native, "Reader", PythonReader)  # see csrc/reader.h


def damaged_partial_error() -> DamagedData:
    """Returns the error to raise when a partial aggregate cannot be decoded."""
    return DamagedData(
        "a stored partial aggregate is damaged", "Materialize the view again with --full."
    )
