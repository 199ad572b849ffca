"""Reads one partition of a topic by Kafka's own positions."""

from __future__ import annotations

import threading
from typing import NamedTuple

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition

from tondo.features.errors import NotFound
from tondo.features.stream.frames import Frame, read_frame
from tondo.features.stream.kafka.connection import Connection, Deadline, unavailable

_CHUNK = 10_000
_PATIENCE_S = 1.0
_GROUP = "tondo"  # every consumer must name one; nothing is committed to it
_REMOVED = (KafkaError._AUTO_OFFSET_RESET, KafkaError.OFFSET_OUT_OF_RANGE)


class Record(NamedTuple):
    """An event at its position in Kafka; ``after`` is the earliest position of the next one."""

    position: int
    key: bytes
    frame: Frame
    payload: bytes

    @property
    def after(self) -> int:
        """The earliest position of the next event, allowing for an append's commit marker."""
        return self.position + (2 if self.frame.last else 1)


class Extent(NamedTuple):
    """The first retained position, and the position after the last committed event."""

    low: int
    high: int


class Client:
    """A Kafka consumer shared by partition readers, guarded by ``lock``.

    A consumer starts several threads plus one per broker, so it is created on the first read.
    """

    def __init__(self, connection: Connection, row_bytes: int) -> None:
        self.lock = threading.Lock()
        self.reader: PartitionReader | None = None
        self._connection, self._row_bytes = connection, row_bytes
        self._opened: Consumer | None = None

    @property
    def consumer(self) -> Consumer:
        """The consumer, which fetches for ``reader``."""
        if self._opened is None:
            self._opened = self._connected()
        return self._opened

    def close(self) -> None:
        """Closes the consumer; a later read opens a new one."""
        with self.lock:
            if self._opened is not None:
                self._opened.close()
            self._opened = self.reader = None

    def _connected(self) -> Consumer:
        row_bytes = self._row_bytes
        return Consumer(
            self._connection.settings(
                group_id=_GROUP,
                isolation_level="read_committed",
                enable_auto_commit=False,
                enable_partition_eof=True,
                auto_offset_reset="error",
                check_crcs=True,
                fetch_wait_max_ms=5,
                fetch_error_backoff_ms=20,
                fetch_queue_backoff_ms=20,
                fetch_message_max_bytes=max(1 << 20, row_bytes),
                fetch_max_bytes=row_bytes + (64 << 20),
                receive_message_max_bytes=row_bytes + (65 << 20),
                queued_max_messages_kbytes=65_536,
            )
        )


class PartitionReader:
    """Reads one partition, for one thread at a time.

    It fetches only during a read. Every method raises Unavailable at the deadline.
    """

    def __init__(self, client: Client, topic: str, partition: int) -> None:
        self._client = client
        self._topic, self._partition = topic, partition
        self.name = f"{topic}/{partition}"
        self._position: int | None = None
        self._why: object = "the request timed out"

    def extent(self, deadline: Deadline) -> Extent:
        """The range of positions that can be read now."""
        while True:
            try:
                positions = self._consumer.get_watermark_offsets(
                    self._place(), timeout=deadline.left, cached=False
                )
                if positions is not None:
                    return Extent(*positions)
            except KafkaException as error:
                self._why = error.args[0].str()
            if deadline.is_over:
                raise unavailable(self.name, self._why)
            self._stop()  # so that the wait does not consume events
            self._consumer.poll(min(deadline.left, 0.05))

    def first(self, position: int, high: int, deadline: Deadline) -> Record | None:
        """The first event at a position or after it."""
        records = self.records(position, high, 1, deadline)
        return records[0] if records else None

    def records(self, position: int, high: int, limit: int, deadline: Deadline) -> list[Record]:
        """Returns up to ``limit`` events from ``position`` up to, but excluding, ``high``.

        Raises NotFound if the position is no longer retained, DamagedData for an invalid event.
        """
        records: list[Record] = []
        if position >= high or limit < 1:
            return records
        try:
            self._go(position)
            while len(records) < limit and self._at() < high:
                for message in self._some(min(limit - len(records), _CHUNK), deadline):
                    record = self._record(message)
                    if record is not None:
                        records.append(record)
        except BaseException:
            self._stop()
            raise
        if self._at() >= high or limit == 1:
            self._stop()
        # An append committed during this read may have been fetched only partially.
        return [record for record in records if record.position < high]

    @property
    def _consumer(self) -> Consumer:
        return self._client.consumer

    def _at(self) -> int:
        return self._position or 0

    def _go(self, position: int) -> None:
        if self._position != position or self._client.reader is not self:
            self._consumer.assign([self._place(position)])
            self._position, self._client.reader = position, self

    def _stop(self) -> None:
        """Stops fetching until the next read."""
        self._position = self._client.reader = None
        self._consumer.unassign()

    def _some(self, limit: int, deadline: Deadline) -> list[Message]:
        """Waits for at least one message. Raises Unavailable on timeout."""
        while True:
            message = self._consumer.poll(min(_PATIENCE_S, deadline.left))
            if message is not None:
                more = self._consumer.consume(limit - 1, 0) if limit > 1 else []
                return [message, *more]
            if deadline.is_over:
                raise unavailable(self.name, self._why)
            self._consumer.assign([self._place(self._at())])

    def _record(self, message: Message) -> Record | None:
        """Decodes a message, or returns None for an end-of-partition or error message."""
        error, position = message.error(), message.offset() or 0
        if error is None:
            where = f"event at position {position} of {self.name}"
            key, payload = _bytes(message.key()), _bytes(message.value())
            record = Record(position, key, read_frame(key, payload, where), payload)
            self._position = record.after
            return record
        if error.code() == KafkaError._PARTITION_EOF:
            self._position = max(self._at(), position)
        elif error.code() in _REMOVED:
            raise NotFound(
                f"position {self._position} of {self.name} is no longer retained",
                "Read from a later offset.",
            )
        else:
            self._why = error.str()
        return None

    def _place(self, position: int = 0) -> TopicPartition:
        return TopicPartition(self._topic, self._partition, position)


def _bytes(value: object) -> bytes:
    return value if isinstance(value, bytes) else b""
