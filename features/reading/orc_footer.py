"""Reads the parts of an ORC file's metadata that Arrow does not expose.

The layout and field numbers are those of the ORC specification.
"""

from __future__ import annotations

import io
import zlib
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

import pyarrow as pa

_FOOTER_LENGTH, _COMPRESSION, _BLOCK_SIZE = 1, 2, 3  # PostScript
_STRIPES, _TYPES, _STATISTICS = 3, 4, 7  # Footer
_KIND, _SUBTYPES, _FIELD_NAMES = 1, 2, 3  # Type
_WRITER_ZONE = 3  # StripeFooter
_TIMESTAMP_STATISTICS = 9  # ColumnStatistics
_NONE, _ZLIB, _SNAPPY, _LZ4, _ZSTD = 0, 1, 2, 4, 5
_TIMESTAMP, _TIMESTAMP_INSTANT = 9, 18
_CHUNK_HEADER_BYTES = 3
_MAX_TIMESTAMP_MS = 2**63 // 10**6 - 86_400_000
"""The range of Arrow's nanoseconds, less a day for the offset of a time zone."""


class OrcFooter:
    """The footer of an open ORC file. Raises ArrowNotImplementedError for an unknown codec."""

    def __init__(self, file: pa.NativeFile) -> None:
        self._file = file
        length = file.read_at(1, file.size() - 1)[0]
        end = file.size() - 1 - length
        self._postscript: bytes = file.read_at(length, end)
        self._settings = _parse(self._postscript)
        self._compression = next(iter(self._settings[_COMPRESSION]), _NONE)
        self._start = end - self._settings[_FOOTER_LENGTH][-1]
        self._content = self._read(self._start, end - self._start)
        self._fields = _parse(self._content)

    def writer_zone(self, stripe: int) -> str:
        """Returns the time zone of the process that wrote a stripe, or "" if it is unknown."""
        fields = _parse(self._fields[_STRIPES][stripe])
        offset, index_length, data_length, length = (sum(fields[n]) for n in (1, 2, 3, 4))
        footer = _parse(self._read(offset + index_length + data_length, length))
        return b"".join(footer[_WRITER_ZONE]).decode()

    def overflowing_columns(self) -> Iterator[str]:
        """Yields the top-level columns with timestamps that do not fit into 64-bit nanoseconds."""
        root, statistics = _parse(self._fields[_TYPES][0]), self._fields[_STATISTICS]
        # Types are numbered depth first, so a column has all numbers up to the next column's.
        starts = [number for packed in root[_SUBTYPES] for number in _unpack(packed)]
        for name, start, end in zip(root[_FIELD_NAMES], starts, [*starts[1:], None], strict=False):
            zigzag_bounds = [
                bound
                for column in statistics[start:end]
                for times in _parse(column)[_TIMESTAMP_STATISTICS]
                for number in (1, 2, 3, 4)  # minimum and maximum, local and in UTC
                for bound in _parse(times)[number]
            ]
            if max(zigzag_bounds, default=0) // 2 > _MAX_TIMESTAMP_MS:
                yield bytes(name).decode()

    def with_raw_timestamps(self) -> io.RawIOBase:
        """Returns a view of the file whose footer declares all timestamps to be instants.

        Both types are encoded alike, but a reader applies no time zone to instants.
        """
        footer = bytearray(self._content)
        for message in _parse(footer)[_TYPES]:
            if _parse(message)[_KIND] == [_TIMESTAMP]:
                message[1] = _TIMESTAMP_INSTANT  # the kind is the first field
        tail = bytes(footer)
        if self._compression != _NONE:
            size = self._settings[_BLOCK_SIZE][-1]
            chunks = (tail[start : start + size] for start in range(0, len(tail), size))
            tail = b"".join(
                (2 * len(chunk) + 1).to_bytes(_CHUNK_HEADER_BYTES, "little") + chunk
                for chunk in chunks
            )
        _, end = _read_varint(self._postscript, 1)  # the footer's length is the first field
        postscript = self._postscript[:1] + _encode_varint(len(tail)) + self._postscript[end:]
        return _SplicedFile(self._file, self._start, tail + postscript + bytes([len(postscript)]))

    def _read(self, offset: int, length: int) -> bytes:
        data: bytes = self._file.read_at(length, offset)
        if self._compression == _NONE:
            return data
        chunks, stream = [], io.BytesIO(data)
        while header := stream.read(_CHUNK_HEADER_BYTES):
            size, is_uncompressed = divmod(int.from_bytes(header, "little"), 2)
            chunk = stream.read(size)
            chunks.append(chunk if is_uncompressed else _decompress(chunk, self._compression))
        return b"".join(chunks)


class _SplicedFile(io.RawIOBase):
    """The first ``length`` bytes of a file, followed by ``tail``."""

    def __init__(self, file: pa.NativeFile, length: int, tail: bytes) -> None:
        self._file, self._length, self._tail = file, length, tail
        self._position = 0

    def readable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._position = offset + (0, self._position, self._length + len(self._tail))[whence]
        return self._position

    def read(self, size: int = -1) -> bytes:
        start = self._position
        end = self._length + len(self._tail) if size < 0 else start + size
        data = self._tail[max(0, start - self._length) : max(0, end - self._length)]
        if start < self._length:
            data = self._file.read_at(min(end, self._length) - start, start) + data
        self._position += len(data)
        return data


def _decompress(chunk: bytes, compression: int) -> bytes:
    if compression == _ZLIB:
        return zlib.decompress(chunk, -zlib.MAX_WBITS)
    if compression == _SNAPPY:
        return bytes(pa.decompress(chunk, _read_varint(chunk, 0)[0], "snappy"))
    if compression == _LZ4:
        return bytes(pa.decompress(chunk, _lz4_size(chunk), "lz4_raw"))
    if compression == _ZSTD:
        return bytes(pa.CompressedInputStream(pa.BufferReader(chunk), "zstd").read())
    raise pa.ArrowNotImplementedError("its compression is not zlib, Snappy, LZ4 or zstd")


def _lz4_size(block: bytes) -> int:
    """Adds up the literals and matches of an LZ4 block, which does not record its size."""
    stream, size = io.BytesIO(block), 0

    def read_length(length: int) -> int:
        continues = length == 15
        while continues:
            length += (extra := stream.read(1)[0])
            continues = extra == 255
        return length

    while token := stream.read(1):
        size += len(stream.read(read_length(token[0] >> 4)))
        if stream.read(2):  # the offset of a match, which the last sequence lacks
            size += read_length(token[0] & 15) + 4
    return size


def _parse(message: Any) -> defaultdict[int, list[Any]]:
    """Maps a protobuf message's field numbers to integers, or to views of its bytes."""
    data, position, fields = memoryview(message), 0, defaultdict[int, list[Any]](list)
    while position < len(data):
        tag, position = _read_varint(data, position)
        number, wire_type = divmod(tag, 8)
        if wire_type in (1, 5):  # fixed-width numbers, which are not needed
            position += 8 if wire_type == 1 else 4
            continue
        value, position = _read_varint(data, position)
        if wire_type == 0:
            fields[number].append(value)
        else:
            fields[number].append(data[position : position + value])
            position += value
    return fields


def _unpack(numbers: int | memoryview) -> Iterator[int]:
    if isinstance(numbers, int):
        yield numbers
        return
    position = 0
    while position < len(numbers):
        number, position = _read_varint(numbers, position)
        yield number


def _read_varint(data: bytes | memoryview, start: int) -> tuple[int, int]:
    """Returns a variable-length integer and the position after it."""
    value = 0
    for position in range(start, len(data)):
        value |= (data[position] & 127) << 7 * (position - start)
        if data[position] < 128:
            return value, position + 1
    raise pa.ArrowInvalid("its footer is truncated")


def _encode_varint(value: int) -> bytes:
    return (
        bytes([value]) if value < 128 else bytes([value & 127 | 128]) + _encode_varint(value >> 7)
    )
