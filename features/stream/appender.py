"""Appends, erases and repairs events in a partition's files while holding its lock.

Erasure preserves an event's length, so offsets and byte positions never change and readers' indexes
stay valid.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import BinaryIO

from tondo.features.errors import Conflict, DamagedData
from tondo.features.stream import segment
from tondo.features.stream.log import MIN_TIMESTAMP, AppendHold
from tondo.features.stream.records import (
    SegmentPosition,
    build_tombstone,
    encode_records,
    iter_records,
)
from tondo.features.stream.rows import PackedRow
from tondo.features.stream.segment import HEADER_BYTES
from tondo.features.system.file_locks import file_lock, open_locked
from tondo.features.system.files import storage, sync_folder, write_file


class PartitionAppender:
    """Writes to a partition, holding its lock until closed or until the process dies.

    The constructor raises Conflict if another appender holds the lock.
    """

    def __init__(self, folder: Path, segment_bytes: int) -> None:
        self._folder = folder
        self._segment_bytes = segment_bytes
        with storage(folder), _repair_lock(folder):
            self._lock = _acquire_lock(folder)
            try:
                self._path = _repair_last_segment(folder)
                self._file = self._path.open("r+b", buffering=0)
                self._end = segment.read_durable_end(self._file.fileno(), self._path)
            except BaseException:
                self._lock.close()
                raise
        self._has_partial_append = False

    def append(self, rows: Sequence[PackedRow], now: int) -> int:
        """Durably appends rows and returns the next offset.

        Raises Unavailable on a storage failure, leaving the file unchanged.
        """
        with storage(self._path):
            self._discard_partial_append()
            if self._end.position >= self._segment_bytes and self._end.position > HEADER_BYTES:
                self._roll_segment()
            data, end = encode_records(rows, self._end, max(now, self._end.before))
            self._has_partial_append = True
            try:
                self._write(data, end)
            except OSError:
                with suppress(OSError):  # the next append retries the cleanup
                    self._discard_partial_append()
                raise
            self._has_partial_append = False
            self._end = end
        return end.offset

    def close(self) -> None:
        """Releases the lock, so that another process can append."""
        self._file.close()
        self._lock.close()

    def _write(self, data: bytes, end: SegmentPosition) -> None:
        fd = self._file.fileno()
        _write_all(fd, data, self._end.position)
        os.fsync(fd)
        _write_all(fd, segment.encode_header(end, segment.first_offset(self._path)), 0)

    def _discard_partial_append(self) -> None:
        """Truncates any partial data left by a failed append."""
        if self._has_partial_append:
            fd = self._file.fileno()
            _write_all(fd, segment.encode_header(self._end, segment.first_offset(self._path)), 0)
            os.ftruncate(fd, self._end.position)
            self._has_partial_append = False

    def _roll_segment(self) -> None:
        os.fsync(self._file.fileno())  # the final mark must be on disk before the next segment
        path = _create_segment(self._folder, self._end.offset, self._end.before)
        file = path.open("r+b", buffering=0)
        self._file.close()
        self._path, self._file = path, file
        self._end = self._end._replace(position=HEADER_BYTES)


def prepare_partition(folder: Path) -> None:
    """Creates a partition or repairs it after a crash, unless it has an active writer."""
    with storage(folder), _repair_lock(folder), suppress(Conflict), _acquire_lock(folder):
        _repair_last_segment(folder)


@contextmanager
def lock_partition(folder: Path) -> Iterator[list[Path]]:
    """Locks a partition against appends, repairs it, and yields its segment paths.

    Raises Conflict if the partition has an active writer.
    """
    with storage(folder):
        with _repair_lock(folder):
            lock = _acquire_lock(folder)
        with lock:
            _repair_last_segment(folder)
            yield segment.segment_paths(folder)


def _repair_lock(folder: Path) -> AbstractContextManager[object]:
    """Holds a lock that serializes partition repair with writer startup.

    Without it, a starting writer could mistake a repair for another writer and raise Conflict.
    """
    folder.mkdir(parents=True, exist_ok=True)
    return file_lock(folder / "gate")


def _acquire_lock(folder: Path) -> BinaryIO:
    try:
        file = os.fdopen(open_locked(folder / "appender", wait=False), "r+b", buffering=0)
    except BlockingIOError:
        holder = (folder / "appender").read_text(errors="replace") or "another process"
        raise Conflict(
            f"{holder} is already appending to {folder}",
            "Send the events to that process, or stop it. A partition allows only one writer.",
        ) from None
    file.truncate(0)
    file.write(f"process {os.getpid()}".encode())
    return file


def _repair_last_segment(folder: Path) -> Path:
    """Truncates the last segment after its last complete append, and returns its path."""
    paths = segment.segment_paths(folder)
    if not paths:
        return _create_segment(folder, 0, MIN_TIMESTAMP)
    with paths[-1].open("r+b", buffering=0) as file:
        _repair_segment(file.fileno(), paths[-1])
    return paths[-1]


def _repair_segment(fd: int, path: Path) -> None:
    durable_end, size = segment.read_durable_end(fd, path), os.fstat(fd).st_size
    if size < durable_end.position:
        raise DamagedData(
            f"{path} is truncated at byte {size}: event {durable_end.offset - 1} is incomplete",
            "Restore the file from a backup: acknowledged events are missing.",
        )
    if size == durable_end.position:
        return
    end = _end_of_complete_appends(fd, path, durable_end, size)
    os.ftruncate(fd, end.position)
    os.fsync(fd)
    _write_all(fd, segment.encode_header(end, segment.first_offset(path)), 0)


def _end_of_complete_appends(
    fd: int, path: Path, durable_end: SegmentPosition, size: int
) -> SegmentPosition:
    end = durable_end
    # An incomplete append after the mark was cut off by a crash and never acknowledged.
    with suppress(DamagedData):
        for record in iter_records(fd, path, durable_end, size):
            if record.last:
                end = record.after
    return end


def _create_segment(folder: Path, first_offset: int, last_appended_at: int) -> Path:
    path = segment.segment_path(folder, first_offset)
    header = segment.encode_header(
        SegmentPosition(first_offset, HEADER_BYTES, last_appended_at), first_offset
    )
    write_file(path, header.ljust(HEADER_BYTES, b"\0"))
    return path


def _write_all(fd: int, data: bytes, position: int) -> None:
    view = memoryview(data)
    while view:
        bytes_written = os.pwrite(fd, view, position)
        view, position = view[bytes_written:], position + bytes_written


def erase_events(folder: Path, offsets: Collection[int], hold: AppendHold = nullcontext) -> int:
    """Erases events from a partition and returns the number newly erased.

    A crash can leave only some segments rewritten. Repeating the call finishes the job.
    """
    with hold(), lock_partition(folder) as segments:
        for partial_file in folder.glob("*.part"):
            partial_file.unlink()
    with storage(folder):
        # Only the last segment can still grow, and its existing records never move.
        *full_segments, last_segment = segments
        count = sum(_write_tombstones(p, _build_tombstones(p, offsets)) for p in full_segments)
        if tombstones := _build_tombstones(last_segment, offsets):
            with hold(), lock_partition(folder):
                count += _write_tombstones(last_segment, tombstones)
        sync_folder(folder)
    return count


def _build_tombstones(path: Path, offsets: Collection[int]) -> list[tuple[int, bytes]]:
    with path.open("rb") as file:
        base_offset, end = segment.first_offset(path), segment.read_durable_end(file.fileno(), path)
        if not any(base_offset <= offset < end.offset for offset in offsets):
            return []
        start = SegmentPosition(base_offset, HEADER_BYTES, MIN_TIMESTAMP)
        return [
            build_tombstone(record)
            for record in iter_records(file.fileno(), path, start, end.position)
            if record.offset in offsets and not record.is_erased
        ]


def _write_tombstones(path: Path, tombstones: Sequence[tuple[int, bytes]]) -> int:
    if tombstones:
        data = bytearray(path.read_bytes())
        for position, tombstone in tombstones:
            data[position : position + len(tombstone)] = tombstone
        write_file(path, data)
    return len(tombstones)
