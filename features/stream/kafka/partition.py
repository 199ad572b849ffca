"""Reads a topic partition by log offset.

Log offsets are consecutive, whereas Kafka's offsets (called positions here) also count transaction
markers. Each event's frame contains its log offset. Both numbers increase monotonically, so an
event's position can be found by binary search.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from tondo.features.errors import DamagedData, NotFound
from tondo.features.stream.event_batch import EventBatch
from tondo.features.stream.frames import add_event
from tondo.features.stream.kafka.connection import (
    CallDeadline,
    KafkaConnection,
    broker_unavailable_error,
)
from tondo.features.stream.kafka.reader import (
    KafkaRecord,
    PartitionReader,
    PositionRange,
    SharedConsumer,
)
from tondo.features.stream.log import (
    MIN_TIMESTAMP,
    expired_offset_error,
    missing_event_error,
)


class PartitionEnd(NamedTuple):
    """A partition's next offset, last append timestamp and Kafka high watermark."""

    offset: int
    before: int
    high: int


class KafkaPartition:
    """A thread-safe view of one partition. Every method raises Unavailable on timeout."""

    def __init__(
        self, connection: KafkaConnection, client: SharedConsumer, topic: str, partition: int
    ) -> None:
        self._connection = connection
        self._reader = PartitionReader(client, topic, partition)
        self._lock = client.lock
        self._end = PartitionEnd(0, MIN_TIMESTAMP, 0)
        self._read_cursor = (0, 0)
        self._first_record_cache: tuple[int, KafkaRecord] | None = None

    @property
    def name(self) -> str:
        """The partition's name, formatted as ``topic/partition``."""
        return self._reader.name

    def read(self, offset: int, limit: int) -> EventBatch:
        """Returns up to ``limit`` events, starting at ``offset``."""
        events = EventBatch(offset)
        for record in self.records(offset, limit):
            add_event(events, record.frame, record.payload)
        return events

    def records(self, offset: int, limit: int) -> list[KafkaRecord]:
        """Returns up to ``limit`` raw Kafka records, starting at ``offset``."""
        if offset < 0:
            raise expired_offset_error(offset, 0)
        deadline = self._connection.new_deadline()
        with self._lock:
            return self._read_records(offset, limit, deadline)

    def end(self, deadline: CallDeadline | None = None) -> PartitionEnd:
        """Returns the end of the partition, where the next event will be written."""
        deadline = deadline or self._connection.new_deadline()
        with self._lock:
            return self._refresh_end(self._reader.readable_range(deadline), deadline)

    def wait_for(self, end: PartitionEnd, deadline: CallDeadline) -> None:
        """Waits until the committed events up to ``end`` are visible to readers."""
        with self._lock:
            while (extent := self._reader.readable_range(deadline)).high < end.high:
                if deadline.is_expired:
                    raise broker_unavailable_error(
                        self.name, "the appended events cannot be read yet"
                    )
            if extent.high == end.high:
                self._end = end

    def offset_at(self, appended_at: int) -> int:
        """Returns the first offset appended at or after a timestamp, or else the end offset."""
        deadline = self._connection.new_deadline()
        with self._lock:
            extent = self._reader.readable_range(deadline)
            end = self._refresh_end(extent, deadline)
            first_record = self._first_retained_record(extent, deadline)
            if first_record is None or appended_at > end.before:
                return end.offset
            if appended_at <= first_record.frame.appended_at:
                return first_record.frame.offset
            return self._find_first_record_since(
                appended_at, first_record, extent, deadline
            ).frame.offset

    def has_frame(self, offset: int, frame: bytes, deadline: CallDeadline) -> bool:
        """Returns whether the event at ``offset`` has exactly this frame."""
        with self._lock:
            records = self._read_records(offset, 1, deadline)
            return bool(records) and records[0].key == frame

    def _read_records(self, offset: int, limit: int, deadline: CallDeadline) -> list[KafkaRecord]:
        extent = self._reader.readable_range(deadline)
        try:
            position = self._resolve_position(offset, extent, deadline)
            records = self._reader.records(position, extent.high, limit, deadline)
        except NotFound:  # removed between two requests
            first_record = self._first_retained_record(
                self._reader.readable_range(deadline), deadline
            )
            raise expired_offset_error(
                offset, first_record.frame.offset if first_record else offset + 1
            ) from None
        self._check_consecutive(offset, records)
        if records:
            self._read_cursor = (records[-1].frame.offset + 1, records[-1].after)
        return records

    def _resolve_position(self, offset: int, extent: PositionRange, deadline: CallDeadline) -> int:
        """Returns an offset's Kafka position, or the high watermark for a future offset."""
        if offset == self._read_cursor[0] and self._read_cursor[1] >= extent.low:
            return self._read_cursor[1]
        end = self._refresh_end(extent, deadline)
        if offset >= end.offset:
            return extent.high
        first_record = self._first_retained_record(extent, deadline)
        if first_record is None or offset < first_record.frame.offset:
            raise expired_offset_error(
                offset, first_record.frame.offset if first_record else end.offset
            )
        return self._find_position(offset, first_record, end, deadline)

    def _find_position(
        self, offset: int, first_record: KafkaRecord, end: PartitionEnd, deadline: CallDeadline
    ) -> int:
        """Finds an offset's Kafka position by binary search."""
        low = first_record.position + offset - first_record.frame.offset
        high = end.high - (end.offset - offset)
        while low < high:
            middle = (low + high) // 2
            record = self._reader.first(middle, end.high, deadline)
            if record is None:
                high = middle - 1
                continue
            distance = record.frame.offset - offset
            if distance > 0:
                high = min(middle - 1, record.position - distance)
            else:
                low = record.position - distance
            if distance == 0:
                break
        return low

    def _find_first_record_since(
        self,
        appended_at: int,
        earlier_record: KafkaRecord,
        extent: PositionRange,
        deadline: CallDeadline,
    ) -> KafkaRecord:
        """Finds the first record appended at or after a timestamp, by binary search.

        ``earlier_record`` is a record known to be older.
        """
        low, high, first_record = earlier_record.after, extent.high, earlier_record
        while low < high:
            middle = (low + high) // 2
            record = self._reader.first(middle, extent.high, deadline)
            if record is None or record.frame.appended_at >= appended_at:
                high, first_record = middle, record or first_record
            else:
                low = record.after
        return first_record

    def _first_retained_record(
        self, extent: PositionRange, deadline: CallDeadline
    ) -> KafkaRecord | None:
        if self._first_record_cache is None or self._first_record_cache[0] != extent.low:
            record = self._reader.first(extent.low, extent.high, deadline)
            self._first_record_cache = None if record is None else (extent.low, record)
        return self._first_record_cache and self._first_record_cache[1]

    def _refresh_end(self, extent: PositionRange, deadline: CallDeadline) -> PartitionEnd:
        if extent.high != self._end.high:
            last_record = self._find_last_record(extent, deadline)
            if last_record is None and extent.low > 0:
                raise DamagedData(
                    f"all events in {self.name} were deleted, so the next offset is unknown",
                    "Restore the topic from a backup, or start a new log.",
                )
            if last_record is not None and last_record.frame.offset < self._end.offset - 1:
                raise missing_event_error(self._end.offset, "topic", self.name)
            offset_and_time = (
                (0, MIN_TIMESTAMP)
                if last_record is None
                else (last_record.frame.offset + 1, last_record.frame.appended_at)
            )
            self._end = PartitionEnd(*offset_and_time, extent.high)
        return self._end

    def _find_last_record(
        self, extent: PositionRange, deadline: CallDeadline
    ) -> KafkaRecord | None:
        """Returns the last committed record, or None if the partition is empty."""
        step = 8
        while True:
            start = max(extent.low, extent.high - step)
            records = self._reader.records(start, extent.high, step, deadline)
            if records or start == extent.low:
                self._check_consecutive(records[0].frame.offset if records else 0, records)
                return records[-1] if records else None
            step *= 8

    def _check_consecutive(self, first_offset: int, records: Sequence[KafkaRecord]) -> None:
        """Raises DamagedData unless the records have consecutive offsets."""
        for offset, record in enumerate(records, first_offset):
            if record.frame.offset != offset:
                raise missing_event_error(offset, "topic", self.name)
