# compiled with mypyc
"""The event log's segment file format: a header (the mark) followed by records.

::

    file    mark (64 bytes), record, record, …        named after the offset of its first event
    mark    magic, the position after the last durable record, checksum
    record  CRC-32, length, appended_at, flags, the row as JSON (blanks if it was erased)

The mark advances only after the records are synced, so readers that stop at the mark see only
durable events. Because it shares a file with the records, each sync also persists the previous
append's mark. The on-disk mark therefore lags by at most one acknowledged and one unacknowledged
append. Each record's checksum includes its offset, so reordered records are detected.
"""

from __future__ import annotations

import os
import struct
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from zlib import crc32

from tondo.features.errors import DamagedData, NotFound
from tondo.features.stream.event_batch import EventBatch
from tondo.features.stream.log import MIN_TIMESTAMP
from tondo.features.stream.records import (
    RESTORE_HINT,
    SegmentPosition,
    SegmentRecord,
    corruption_error,
    iter_records,
)
from tondo.features.system.files import storage

HEADER_BYTES = 64

_MAGIC = b"TONDOLG1"
_HEADER_STRUCT = struct.Struct("<8sqqq")
_CHECKSUM_STRUCT = struct.Struct("<I")
_INDEX_INTERVAL_BYTES = 1 << 16
_MAX_HEADER_READS = 1_000


def segment_path(folder: Path, base_offset: int) -> Path:
    """Returns the path of the segment that starts at ``base_offset``."""
    return folder / f"{base_offset:020d}.log"


def segment_paths(folder: Path) -> list[Path]:
    """Returns a partition's segment paths, sorted by offset."""
    return sorted(folder.glob("[0-9]*.log"))


def first_offset(path: Path) -> int:
    """Returns a segment's first offset, parsed from its file name."""
    return int(path.stem)


def encode_header(durable_end: SegmentPosition, base_offset: int) -> bytes:
    """Encodes the header of a segment that is durable up to the given position."""
    body = _HEADER_STRUCT.pack(_MAGIC, *durable_end)
    return body + _CHECKSUM_STRUCT.pack(crc32(body, base_offset & 0xFFFFFFFF))


def read_durable_end(fd: int, path: Path) -> SegmentPosition:
    """Returns the end of a segment's durable data. Raises DamagedData for an invalid mark."""
    base_offset = first_offset(path)
    for _ in range(_MAX_HEADER_READS):  # a concurrent write can cause a torn read
        data = os.pread(fd, _HEADER_STRUCT.size + _CHECKSUM_STRUCT.size, 0)
        if len(data) == _HEADER_STRUCT.size + _CHECKSUM_STRUCT.size:
            durable_end = SegmentPosition(*_HEADER_STRUCT.unpack_from(data)[1:])
            if data == encode_header(durable_end, base_offset):
                return durable_end
    raise DamagedData(f"the header mark in log segment {path} is damaged", RESTORE_HINT)


class Segment:
    """Reads one segment file, using a sparse index.

    The index has an entry for every 64 KiB read so far. A cursor records where the last read ended,
    so sequential reads scan only new data.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.first = first_offset(path)
        self._index = [SegmentPosition(self.first, HEADER_BYTES, MIN_TIMESTAMP)]
        self._cursor = self._index[0]

    def end(self) -> SegmentPosition:
        """Returns the position after the last durable event."""
        with self._open() as fd:
            return read_durable_end(fd, self.path)

    def read(self, events: EventBatch, limit: int) -> SegmentPosition:
        """Adds up to ``limit`` events to the end of a batch, and returns the segment's end."""
        offset: int = events.end
        times: list[int] = events.times
        rows: list[Any] = events.rows
        with self._open() as fd:
            end = read_durable_end(fd, self.path)
            if offset < end.offset:
                for record in self._scan_records(fd, self._find_scan_start(offset), end):
                    if record.offset >= offset:
                        times.append(record.appended_at)
                        rows.append(
                            None if record.is_erased else (record.payload, record.is_escaped)
                        )
                        if record.offset + 1 == offset + limit:
                            break
                self._cursor = record.after
        return end

    def offset_at(self, appended_at: int) -> int:
        """Returns the first offset appended at or after a timestamp, or else the end offset."""
        with self._open() as fd:
            end = read_durable_end(fd, self.path)
            index = bisect_left(self._index, appended_at, key=lambda entry: entry.before) - 1
            for record in self._scan_records(fd, self._index[max(index, 0)], end):
                if record.appended_at >= appended_at:
                    return record.offset
        return end.offset

    def _find_scan_start(self, offset: int) -> SegmentPosition:
        index = bisect_right(self._index, offset, key=lambda entry: entry.offset) - 1
        cursor = self._cursor
        return max(self._index[index], cursor) if cursor.offset <= offset else self._index[index]

    def _scan_records(
        self, fd: int, start: SegmentPosition, end: SegmentPosition
    ) -> Iterator[SegmentRecord]:
        offset, next_entry = start.offset, self._index[-1].position + _INDEX_INTERVAL_BYTES
        for record in iter_records(fd, self.path, start, end.position):
            if record.end >= next_entry:
                self._index.append(record.after)
                next_entry = record.end + _INDEX_INTERVAL_BYTES
            offset += 1
            yield record
        if offset != end.offset:
            raise corruption_error(self.path, offset, end.position)

    @contextmanager
    def _open(self) -> Iterator[int]:
        with storage(self.path):
            try:
                fd = os.open(self.path, os.O_RDONLY)
            except FileNotFoundError:
                raise NotFound(
                    f"log segment {self.path} not found", "Read from a later offset."
                ) from None
            try:
                yield fd
            finally:
                os.close(fd)
