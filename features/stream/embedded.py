"""A single-machine event log: append-only files, one folder per partition.

Each partition supports any number of reader processes and a single writer.
``features/stream/segment.py`` describes the file format.
"""

from __future__ import annotations

import threading
from bisect import bisect_left, bisect_right
from collections.abc import Collection, Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Any

from tondo.features.errors import DamagedData
from tondo.features.stream.appender import PartitionAppender, erase_events, prepare_partition
from tondo.features.stream.event_batch import EventBatch
from tondo.features.stream.log import (
    AppendHold,
    EventLog,
    check_partition,
    check_partition_count,
    expired_offset_error,
    partition_count_error,
)
from tondo.features.stream.records import SegmentPosition
from tondo.features.stream.rows import PackedRow, pack_rows
from tondo.features.stream.segment import Segment, segment_path, segment_paths
from tondo.features.system.clock import Clock
from tondo.features.system.files import read_or_create

SEGMENT_BYTES = 64 << 20


class EmbeddedLog(EventLog):
    """A thread-safe EventLog stored in ``<root>/<partition>/<first offset>.log`` files.

    Appends are durable on return and become visible to readers atomically. The first append to a
    partition locks it until ``close``. Raises Conflict if another process holds the lock, or if the
    log already exists with a different partition count.
    """

    def __init__(
        self, root: Path, partitions: int, clock: Clock, *, segment_bytes: int = SEGMENT_BYTES
    ) -> None:
        check_partition_count(partitions)
        count = read_or_create(root / "partitions", str(partitions))
        if count != str(partitions):
            raise partition_count_error(f"at {root}", count, partitions)
        self._root = root
        self._partitions = [
            _Partition(root / str(index), segment_bytes) for index in range(partitions)
        ]
        self._clock = clock

    @property
    def partitions(self) -> int:
        return len(self._partitions)

    def append(self, partition: int, rows: Sequence[Mapping[str, Any]]) -> int:
        packed_rows = pack_rows(rows)
        if not packed_rows:
            return self.end(partition)
        return self._get_partition(partition).append(packed_rows, self._clock)

    def read(self, partition: int, offset: int, limit: int) -> EventBatch:
        return self._get_partition(partition).read(offset, limit)

    def erase(self, offsets: Mapping[int, Collection[int]], hold: AppendHold = nullcontext) -> int:
        partition_offsets = [
            (self._get_partition(index), event_offsets) for index, event_offsets in offsets.items()
        ]
        return sum(
            partition.erase(event_offsets, hold) for partition, event_offsets in partition_offsets
        )

    def remains(self) -> tuple[str, ...]:
        """Returns an empty tuple, because erasure rewrites the files and leaves no copies."""
        return ()

    def end(self, partition: int) -> int:
        return self._get_partition(partition).end()

    def offset_at(self, partition: int, appended_at: int) -> int:
        return self._get_partition(partition).offset_at(appended_at)

    def close(self) -> None:
        """Releases the write locks. The log stays readable, and a later append locks again."""
        for partition in self._partitions:
            partition.close()

    def __enter__(self) -> EmbeddedLog:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _get_partition(self, index: int) -> _Partition:
        check_partition(index, len(self._partitions))
        return self._partitions[index]


class _Partition:
    """A partition's segments and its lazily created appender."""

    def __init__(self, folder: Path, segment_bytes: int) -> None:
        self._folder = folder
        self._segment_bytes = segment_bytes
        self._segments: list[Segment] = []
        self._read_lock = threading.Lock()
        self._appender: PartitionAppender | None = None
        self._append_lock = threading.RLock()

    def append(self, rows: Sequence[PackedRow], clock: Clock) -> int:
        with self._append_lock:
            if self._appender is None:
                self._appender = PartitionAppender(self._folder, self._segment_bytes)
            return self._appender.append(rows, clock.now())

    def erase(self, offsets: Collection[int], hold: AppendHold) -> int:
        with self._append_lock:
            self.close()  # the appender writes to a file that may be replaced
            return erase_events(self._folder, frozenset(offsets), hold)

    def read(self, offset: int, limit: int) -> EventBatch:
        with self._read_lock:
            segments = self._load_segments()
            index = bisect_right(segments, offset, key=lambda segment: segment.first) - 1
            if index < 0:
                raise expired_offset_error(offset, segments[0].first)
            events = EventBatch(offset)
            while len(events) < limit:
                end = segments[index].read(events, limit - len(events))
                if len(events) >= limit or not self._open_next_segment(index, end):
                    break
                index += 1
            return events

    def end(self) -> int:
        with self._read_lock:
            return self._end_position().offset

    def offset_at(self, appended_at: int) -> int:
        with self._read_lock:
            end = self._end_position()
            segments = [segment for segment in self._segments if segment.path.exists()]
            index = bisect_left(segments, appended_at, key=lambda segment: segment.end().before)
            return segments[index].offset_at(appended_at) if index < len(segments) else end.offset

    def close(self) -> None:
        with self._append_lock:
            if self._appender is not None:
                self._appender.close()
            self._appender = None

    def _load_segments(self) -> list[Segment]:
        if not self._segments:
            prepare_partition(self._folder)
            self._segments = [Segment(path) for path in segment_paths(self._folder)]
        return self._segments

    def _end_position(self) -> SegmentPosition:
        index = len(self._load_segments()) - 1
        end = self._segments[index].end()
        while self._open_next_segment(index, end):
            index += 1
            end = self._segments[index].end()
        return end

    def _open_next_segment(self, index: int, end: SegmentPosition) -> bool:
        """Opens the segment after ``index``. Returns False if no such segment exists."""
        segment = self._segments[index]
        if index + 1 == len(self._segments):
            path = segment_path(self._folder, end.offset)
            if end.offset == segment.first or not path.exists():
                return False
            self._segments.append(Segment(path))
        if self._segments[index + 1].first != end.offset:
            raise DamagedData(
                f"gap in the log after segment {segment.path}: "
                f"expected {self._segments[index + 1].path} to start at event {end.offset}",
                "Restore the missing segment from a backup.",
            )
        return True
