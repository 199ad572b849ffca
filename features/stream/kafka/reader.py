"""Reads a topic partition by Kafka position (Kafka's native offset)."""

from __future__ import annotations

import threading
from typing import NamedTuple

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition

from tondo.features.errors import NotFound
from tondo.features.stream.frames import EventFrame, read_frame
from tondo.features.stream.kafka.connection import (
    CallDeadline,
    KafkaConnection,
    broker_unavailable_error,
)

_POLL_BATCH_SIZE = 10_000
_POLL_TIMEOUT_S = 1.0
_CONSUMER_GROUP = "tondo"  # Kafka requires a consumer group, but no offsets are committed
_EXPIRED_OFFSET_CODES = (KafkaError._AUTO_OFFSET_RESET, KafkaError.OFFSET_OUT_OF_RANGE)


class KafkaRecord(NamedTuple):
    """An encoded event and its Kafka position."""

    position: int
    key: bytes
    frame: EventFrame
    payload: bytes

    @property
    def after(self) -> int:
        """The earliest position of the next event, allowing for an append's commit marker."""
        return self.position + (2 if self.frame.last else 1)


class PositionRange(NamedTuple):
    """A partition's readable range of Kafka positions, from first retained to last committed.

    The upper bound is exclusive.
    """

    low: int
    high: int


class SharedConsumer:
    """A Kafka consumer shared by partition readers, guarded by ``lock``.

    A consumer starts several threads plus one per broker, so it is created on the first read.
    """

    def __init__(self, connection: KafkaConnection, max_row_bytes: int) -> None:
        self.lock = threading.Lock()
        self.reader: PartitionReader | None = None
        self._connection, self._row_bytes = connection, max_row_bytes
        self._consumer: Consumer | None = None

    @property
    def consumer(self) -> Consumer:
        """The underlying Kafka consumer, created on first use."""
        if self._consumer is None:
            self._consumer = self._connect()
        return self._consumer

    def close(self) -> None:
        """Closes the consumer. It is reopened on the next read."""
        with self.lock:
            if self._consumer is not None:
                self._consumer.close()
            self._consumer = self.reader = None

    def _connect(self) -> Consumer:
        max_row_bytes = self._row_bytes
        return Consumer(
            self._connection.settings(
                group_id=_CONSUMER_GROUP,
                isolation_level="read_committed",
                enable_auto_commit=False,
                enable_partition_eof=True,
                auto_offset_reset="error",
                check_crcs=True,
                fetch_wait_max_ms=5,
                fetch_error_backoff_ms=20,
                fetch_queue_backoff_ms=20,
                fetch_message_max_bytes=max(1 << 20, max_row_bytes),
                fetch_max_bytes=max_row_bytes + (64 << 20),
                receive_message_max_bytes=max_row_bytes + (65 << 20),
                queued_max_messages_kbytes=65_536,
            )
        )


class PartitionReader:
    """Reads one partition. Not thread-safe.

    Messages are fetched only during a read. Every method raises Unavailable on timeout.
    """

    def __init__(self, client: SharedConsumer, topic: str, partition: int) -> None:
        self._client = client
        self._topic, self._partition = topic, partition
        self.name = f"{topic}/{partition}"
        self._position: int | None = None
        self._last_error: object = "the request timed out"

    def readable_range(self, deadline: CallDeadline) -> PositionRange:
        """Returns the range of positions that are currently readable."""
        while True:
            try:
                watermarks = self._consumer.get_watermark_offsets(
                    self._topic_partition(), timeout=deadline.left, cached=False
                )
                if watermarks is not None:
                    return PositionRange(*watermarks)
            except KafkaException as error:
                self._last_error = error.args[0].str()
            if deadline.is_expired:
                raise broker_unavailable_error(self.name, self._last_error)
            self._stop_fetching()  # so that the wait does not consume events
            self._consumer.poll(min(deadline.left, 0.05))

    def first(self, position: int, high: int, deadline: CallDeadline) -> KafkaRecord | None:
        """Returns the first record in [position, high), or None."""
        records = self.records(position, high, 1, deadline)
        return records[0] if records else None

    def records(
        self, position: int, high: int, limit: int, deadline: CallDeadline
    ) -> list[KafkaRecord]:
        """Returns up to ``limit`` records in [position, high).

        Raises NotFound if the position is no longer retained, DamagedData for an invalid event.
        """
        records: list[KafkaRecord] = []
        if position >= high or limit < 1:
            return records
        try:
            self._seek(position)
            while len(records) < limit and self._current_position() < high:
                for message in self._poll(min(limit - len(records), _POLL_BATCH_SIZE), deadline):
                    record = self._decode_message(message)
                    if record is not None:
                        records.append(record)
        except BaseException:
            self._stop_fetching()
            raise
        if self._current_position() >= high or limit == 1:
            self._stop_fetching()
        # An append committed during this read may have been fetched only partially.
        return [record for record in records if record.position < high]

    @property
    def _consumer(self) -> Consumer:
        return self._client.consumer

    def _current_position(self) -> int:
        return self._position or 0

    def _seek(self, position: int) -> None:
        if self._position != position or self._client.reader is not self:
            self._consumer.assign([self._topic_partition(position)])
            self._position, self._client.reader = position, self

    def _stop_fetching(self) -> None:
        """Stops fetching until the next read."""
        self._position = self._client.reader = None
        self._consumer.unassign()

    def _poll(self, limit: int, deadline: CallDeadline) -> list[Message]:
        """Waits for at least one message. Raises Unavailable on timeout."""
        while True:
            message = self._consumer.poll(min(_POLL_TIMEOUT_S, deadline.left))
            if message is not None:
                extra_messages = self._consumer.consume(limit - 1, 0) if limit > 1 else []
                return [message, *extra_messages]
            if deadline.is_expired:
                raise broker_unavailable_error(self.name, self._last_error)
            self._consumer.assign([self._topic_partition(self._current_position())])

    def _decode_message(self, message: Message) -> KafkaRecord | None:
        """Decodes a message, or returns None for an end-of-partition or error message."""
        error, position = message.error(), message.offset() or 0
        if error is None:
            location = f"event at position {position} of {self.name}"
            key, payload = _bytes_or_empty(message.key()), _bytes_or_empty(message.value())
            record = KafkaRecord(position, key, read_frame(key, payload, location), payload)
            self._position = record.after
            return record
        if error.code() == KafkaError._PARTITION_EOF:
            self._position = max(self._current_position(), position)
        elif error.code() in _EXPIRED_OFFSET_CODES:
            raise NotFound(
                f"position {self._position} of {self.name} is no longer retained",
                "Read from a later offset.",
            )
        else:
            self._last_error = error.str()
        return None

    def _topic_partition(self, position: int = 0) -> TopicPartition:
        return TopicPartition(self._topic, self._partition, position)


def _bytes_or_empty(value: object) -> bytes:
    return value if isinstance(value, bytes) else b""
