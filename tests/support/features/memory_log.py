"""An event log in memory, for tests and experiments."""

from __future__ import annotations

import threading
from bisect import bisect_left
from collections.abc import Collection, Mapping, Sequence
from contextlib import nullcontext
from typing import Any

from tondo.features.stream.event_batch import EventBatch
from tondo.features.stream.log import (
    AppendHold,
    check_partition,
    check_partition_count,
    expired_offset_error,
)
from tondo.features.stream.rows import PackedRow, pack_rows
from tondo.features.system.clock import Clock


class MemoryLog:
    """Implements EventLog; keeps rows as bytes, so that appended rows cannot be changed."""

    def __init__(self, partitions: int, clock: Clock) -> None:
        check_partition_count(partitions)
        self._events: list[list[tuple[int, PackedRow | None]]] = [[] for _ in range(partitions)]
        self._clock = clock
        self._lock = threading.Lock()

    @property
    def partitions(self) -> int:
        """The number of partitions."""
        return len(self._events)

    def append(self, partition: int, rows: Sequence[Mapping[str, Any]]) -> int:
        """Adds rows in their order and returns the offset after the last one."""
        packed = pack_rows(rows)
        with self._lock:
            events = self._partition(partition)
            now = max([self._clock.now(), *(at for at, _ in events[-1:])])
            events += [(now, row) for row in packed]
            return len(events)

    def read(self, partition: int, offset: int, limit: int) -> EventBatch:
        """Up to ``limit`` events from an offset on; none at the end of the log."""
        if offset < 0:
            raise expired_offset_error(offset, 0)
        found = self._partition(partition)[offset : offset + max(limit, 0)]
        return EventBatch(offset, [at for at, _ in found], [row for _, row in found])

    def erase(self, offsets: Mapping[int, Collection[int]], hold: AppendHold = nullcontext) -> int:
        """Erases the rows of these events for good; returns how many were not erased yet."""
        with hold(), self._lock:
            return sum(
                _erase(self._partition(partition), set(some)) for partition, some in offsets.items()
            )

    def remains(self) -> tuple[str, ...]:
        """Returns nothing, because erased rows are gone at once."""
        return ()

    def end(self, partition: int) -> int:
        """The offset that the next event will have."""
        return len(self._partition(partition))

    def offset_at(self, partition: int, appended_at: int) -> int:
        """The first offset of an event appended at that time (UTC µs) or later, or the end."""
        return bisect_left(self._partition(partition), appended_at, key=lambda event: event[0])

    def _partition(self, number: int) -> list[tuple[int, PackedRow | None]]:
        check_partition(number, len(self._events))
        return self._events[number]


def _erase(events: list[tuple[int, PackedRow | None]], offsets: set[int]) -> int:
    there = [o for o in offsets if 0 <= o < len(events) and events[o][1] is not None]
    for offset in there:
        events[offset] = (events[offset][0], None)
    return len(there)
