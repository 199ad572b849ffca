# compiled with mypyc
"""The records in a segment file of the event log. ``segment`` describes the format."""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, final
from zlib import crc32

from librt.strings import read_i64_le, read_u32_le
from mypy_extensions import mypyc_attr

from tondo.features.errors import DamagedData

if TYPE_CHECKING:
    from tondo.features.stream.rows import PackedRow

RESTORE_HINT: Final = "Restore the file from a backup. No event was skipped."
_RECORD_STRUCT: Final = struct.Struct("<IIqB")
_PREFIX_BYTES: Final = 17
_CHECKSUM_STRUCT: Final = struct.Struct("<I")
_FLAG_ESCAPED: Final = 1
_FLAG_LAST: Final = 2
_FLAG_ERASED: Final = 4
_CHUNK_BYTES: Final = (1 << 16, 1 << 20)  # initial and maximum size, so small reads stay cheap


class SegmentPosition(NamedTuple):
    """A position between records: the next offset, its byte position and the last append time."""

    offset: int
    position: int
    before: int


@final
@mypyc_attr(acyclic=True)
class SegmentRecord:
    """A record read from a segment.

    Attributes:
        end: Its exclusive end position in bytes.
        last: Whether it is the last in its append.
    """

    def __init__(self, offset: int, appended_at: int, payload: bytes, flags: int, end: int) -> None:
        self.offset: Final = offset
        self.appended_at: Final = appended_at
        self.payload: Final = payload
        self.end: Final = end
        self.last: Final = flags & _FLAG_LAST != 0
        self.is_erased: Final = flags & _FLAG_ERASED != 0
        self.is_escaped: Final = flags & _FLAG_ESCAPED != 0

    @property
    def after(self) -> SegmentPosition:
        """The position after this record."""
        return SegmentPosition(self.offset + 1, self.end, self.appended_at)


def encode_records(
    rows: Sequence[PackedRow], start: SegmentPosition, appended_at: int
) -> tuple[bytes, SegmentPosition]:
    """Encodes one append at ``start``, and returns its bytes and end position."""
    parts: list[bytes] = []
    last_index = len(rows) - 1
    for index, (payload, is_escaped) in enumerate(rows):
        flags = (_FLAG_ESCAPED if is_escaped else 0) | (_FLAG_LAST if index == last_index else 0)
        body = _RECORD_STRUCT.pack(0, len(payload), appended_at, flags)[4:] + payload
        parts += (_CHECKSUM_STRUCT.pack(crc32(body, (start.offset + index) & 0xFFFFFFFF)), body)
    data = b"".join(parts)
    return data, SegmentPosition(start.offset + len(rows), start.position + len(data), appended_at)


def build_tombstone(record: SegmentRecord) -> tuple[int, bytes]:
    """Returns a record's byte position and the tombstone to overwrite it with.

    The tombstone has the same length as the record, so no other record moves.
    """
    flags = _FLAG_ERASED | (_FLAG_LAST if record.last else 0)
    blank_payload = b"{}".ljust(len(record.payload))
    body = _RECORD_STRUCT.pack(0, len(blank_payload), record.appended_at, flags)[4:] + blank_payload
    checksum = _CHECKSUM_STRUCT.pack(crc32(body, record.offset & 0xFFFFFFFF))
    return record.end - len(checksum) - len(body), checksum + body


def iter_records(fd: int, path: Path, start: SegmentPosition, stop: int) -> Iterator[SegmentRecord]:
    """Yields records from ``start`` to the byte ``stop``. Raises DamagedData on corruption."""
    offset, position, chunk_bytes = start.offset, start.position, _CHUNK_BYTES[0]
    while position < stop:
        chunk = _read_chunk(fd, position, min(chunk_bytes, stop - position), stop)
        chunk_bytes = min(2 * chunk_bytes, _CHUNK_BYTES[1])
        cursor, size = 0, len(chunk)
        while cursor + _PREFIX_BYTES <= size:
            length = int(read_u32_le(chunk, cursor + 4))
            end = cursor + _PREFIX_BYTES + length
            if end > size:
                break
            checksum = crc32(chunk[cursor + 4 : end], offset & 0xFFFFFFFF)
            if checksum != int(read_u32_le(chunk, cursor)) or not length:
                raise corruption_error(path, offset, position + cursor)
            payload = chunk[cursor + _PREFIX_BYTES : end]
            appended_at, flags = int(read_i64_le(chunk, cursor + 8)), int(chunk[cursor + 16])
            yield SegmentRecord(offset, appended_at, payload, flags, position + end)
            offset, cursor = offset + 1, end
        if cursor == 0:  # not even one complete record
            raise corruption_error(path, offset, position)
        position += cursor


def _read_chunk(fd: int, position: int, min_bytes: int, stop: int) -> bytes:
    """Reads ``min_bytes`` bytes, or more if needed to complete the first record."""
    chunk = os.pread(fd, min_bytes, position)
    if len(chunk) < _PREFIX_BYTES:
        return chunk
    record_size = _PREFIX_BYTES + int(read_u32_le(chunk, 4))
    needs_more = len(chunk) < record_size <= stop - position
    return os.pread(fd, record_size, position) if needs_more else chunk


def corruption_error(path: Path, offset: int, position: int) -> DamagedData:
    """Returns the error for a record that fails its checksum or is cut off."""
    message = f"event {offset} in {path} (byte {position}) is corrupted"
    return DamagedData(message, RESTORE_HINT)
