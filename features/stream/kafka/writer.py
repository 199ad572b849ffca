"""Appends to a topic partition, using one Kafka transaction per append.

All writers of a partition share a transactional id. On a new writer's first append, Kafka therefore
fences the previous writer and resolves its open transaction.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence
from contextlib import suppress

from confluent_kafka import KafkaError, KafkaException, Producer

from tondo.features.errors import Conflict, Unavailable
from tondo.features.stream.frames import encode_frames, new_append_id
from tondo.features.stream.kafka.connection import (
    CallDeadline,
    KafkaConnection,
    broker_unavailable_error,
    translate_kafka_errors,
)
from tondo.features.stream.kafka.partition import KafkaPartition, PartitionEnd
from tondo.features.stream.rows import PackedRow
from tondo.features.system.clock import Clock

_FENCED_CODES = (
    KafkaError._FENCED,
    KafkaError.PRODUCER_FENCED,
    KafkaError.INVALID_PRODUCER_EPOCH,
)


class PartitionWriter:
    """A thread-safe writer for one partition. The first append creates its producer."""

    def __init__(
        self,
        connection: KafkaConnection,
        topic: str,
        partition_id: int,
        partition: KafkaPartition,
        max_row_bytes: int,
    ) -> None:
        self._connection = connection
        self._topic, self._partition_id = topic, partition_id
        self._partition = partition
        self._max_message_bytes = max_row_bytes + (1 << 16)
        self._producer: Producer | None = None
        self._end = PartitionEnd(0, 0, 0)
        # A request that timed out may still reach the broker and fence a later producer of this
        # process. So until an append succeeds, a fenced producer does not mean another writer.
        self._is_in_doubt = False
        self._lock = threading.Lock()

    def append(self, rows: Sequence[PackedRow], clock: Clock) -> int:
        """Atomically appends rows and returns the next offset.

        Raises Conflict, without appending, if another process has taken over the partition. The
        next append reclaims the partition.
        """
        deadline = self._connection.new_deadline()
        with self._lock:
            return self._append_with_retry(rows, clock, deadline, max_attempts=2)

    def settle(self) -> int:
        """Takes ownership of the partition if needed, and returns its end offset."""
        deadline = self._connection.new_deadline()
        with self._lock:
            self._acquire_producer(deadline)
            return self._end.offset

    def put(self, entries: Sequence[tuple[bytes, bytes]]) -> None:
        """Atomically writes encoded (frame, row) pairs to a topic that has no readers yet.

        Raises Unavailable if the outcome is unknown; the topic must then be discarded.
        """
        deadline = self._connection.new_deadline()
        with self._lock, translate_kafka_errors(self._partition.name):
            try:
                self._send(self._acquire_producer(deadline), entries, deadline)
            except BaseException:
                self._discard_producer()
                raise

    def close(self) -> None:
        """Discards the producer."""
        with self._lock:
            self._discard_producer()

    def _acquire_producer(self, deadline: CallDeadline) -> Producer:
        """Returns the producer, first taking over the partition if needed."""
        if self._producer is None:
            producer = Producer(
                self._connection.settings(
                    transactional_id=f"{self._topic}-{self._partition_id}",
                    message_max_bytes=self._max_message_bytes,
                    queue_buffering_max_kbytes=1 << 20,
                    queue_buffering_max_messages=1_000_000,
                    compression_type="lz4",
                    linger_ms=5,
                )
            )
            try:
                producer.init_transactions(deadline.left)
            except KafkaException as error:
                self._is_in_doubt |= not _is_fenced(error)
                raise self._append_error(error) from error
            self._end = self._partition.end(deadline)
            self._producer = producer
        return self._producer

    def _append_with_retry(
        self, rows: Sequence[PackedRow], clock: Clock, deadline: CallDeadline, max_attempts: int
    ) -> int:
        producer = self._acquire_producer(deadline)
        end, now = self._end, max(clock.now(), self._end.before)
        entries = encode_frames(rows, end.offset, now, new_append_id())
        try:
            self._send(producer, entries, deadline)
            # The commit marker occupies one extra position.
            self._end = PartitionEnd(end.offset + len(rows), now, end.high + len(rows) + 1)
            self._partition.wait_for(self._end, deadline)
        except KafkaException as error:
            self._discard_producer()
            self._is_in_doubt |= not _is_fenced(error)
            if not self._was_committed(end.offset, entries[0][0], error, deadline):
                attempts_left = max_attempts - (not _is_fenced(error))
                if not attempts_left:
                    raise self._append_error(error) from error
                return self._append_with_retry(rows, clock, deadline, attempts_left)
        except BaseException:
            self._discard_producer()
            self._is_in_doubt = True
            raise
        self._is_in_doubt = False
        return end.offset + len(rows)

    def _send(
        self, producer: Producer, entries: Sequence[tuple[bytes, bytes]], deadline: CallDeadline
    ) -> None:
        producer.begin_transaction()
        for frame, row in entries:
            self._produce(producer, frame, row, deadline)
        producer.commit_transaction(deadline.left)

    def _was_committed(
        self, offset: int, frame: bytes, error: KafkaException, deadline: CallDeadline
    ) -> bool:
        """Returns whether an append that reported an error was in fact committed.

        Raises Unavailable if that cannot be determined, Conflict if another writer prevented it.
        """
        has_other_writer = _is_fenced(error) and not self._is_in_doubt
        if not has_other_writer:
            if deadline.is_expired:
                raise broker_unavailable_error(self._partition.name, error.args[0].str()) from error
            self._acquire_producer(deadline)
        if self._partition.has_frame(offset, frame, deadline):
            return True
        if has_other_writer:
            raise self._append_error(error) from error
        return False

    def _produce(
        self, producer: Producer, frame: bytes, row: bytes, deadline: CallDeadline
    ) -> None:
        while True:
            try:
                producer.produce(self._topic, row, frame, self._partition_id)
            except BufferError:  # the queue is full: wait until some rows have been sent
                if deadline.is_expired:
                    raise broker_unavailable_error(
                        self._partition.name, "the producer queue is full"
                    ) from None
                producer.poll(min(deadline.left, 0.05))
            else:
                return

    def _append_error(self, error: KafkaException) -> Conflict | Unavailable:
        """Translates a Kafka append error into Conflict or Unavailable."""
        if not _is_fenced(error) or self._is_in_doubt:
            return broker_unavailable_error(self._partition.name, error.args[0].str())
        return Conflict(
            f"another process has started appending to {self._partition.name}",
            "Stop the other process or try again. A partition allows only one writer.",
        )

    def _discard_producer(self) -> None:
        """Discards the producer. The next producer resolves any open transaction."""
        if self._producer is not None:
            with suppress(KafkaException):
                self._producer.purge(blocking=False)
        self._producer = None


def _is_fenced(error: KafkaException) -> bool:
    return error.args[0].code() in _FENCED_CODES
