"""An event log backed by a Kafka topic. Message keys hold frames, and values hold rows."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from tondo.features.errors import BadInput
from tondo.features.stream.kafka.connection import Access, KafkaConnection
from tondo.features.stream.kafka.erasure import TopicErasure
from tondo.features.stream.kafka.partition import KafkaPartition
from tondo.features.stream.kafka.reader import SharedConsumer
from tondo.features.stream.kafka.topic import open_topic, remove_topic
from tondo.features.stream.kafka.writer import PartitionWriter
from tondo.features.stream.log import Event, EventLog, check_partition, check_partition_count
from tondo.features.stream.rows import PackedRow, pack_rows
from tondo.features.system.clock import Clock

ROW_BYTES = 16 << 20
"""The maximum size of one row."""

_CLIENTS = 4  # the number of partitions that can be read concurrently


class KafkaLog(EventLog):
    """Implements EventLog in one topic, which is created if it does not exist.

    An append is one transaction. When it returns, it is durable on all in-sync replicas, or on disk
    if there is only one copy. The latest process to append takes the partition over; the previous
    one gets Conflict and may take it back. ``timeout_s`` is the longest that a call waits for the
    brokers. Raises Conflict for a topic with a different partition count, and for one that may
    lose all of its events.

    If an append raises Unavailable because the response was lost, all of its rows may have been
    added, but never only some of them.
    """

    def __init__(
        self,
        servers: str,
        topic: str,
        partitions: int,
        clock: Clock,
        *,
        timeout_s: float = 10.0,
        replication: int = 1,
        row_bytes: int = ROW_BYTES,
        access: Access | None = None,
    ) -> None:
        check_partition_count(partitions)
        self._connection = KafkaConnection(servers, timeout_s, access or Access())
        self._row_bytes = row_bytes
        self._clock = clock
        self._name = topic
        with self._connection.explained():
            current = open_topic(self._connection, topic, partitions, replication, row_bytes)
        self._use(current, partitions)

    @property
    def partitions(self) -> int:
        return len(self._readers)

    def append(self, partition: int, rows: Sequence[Mapping[str, Any]]) -> int:
        """Adds rows in their order and returns the offset after the last one, once durable.

        Also raises BadInput for a row that is larger than ``row_bytes``, and Conflict if another
        process has taken the partition over. Nothing is added then.
        """
        packed = pack_rows(rows)
        check_partition(partition, self.partitions)
        self._check_size(packed)
        writer = self._writers[partition]
        with self._connection.explained():
            return writer.append(packed, self._clock) if packed else writer.settle()

    def read(self, partition: int, offset: int, limit: int) -> list[Event]:
        check_partition(partition, self.partitions)
        with self._connection.explained():
            return self._readers[partition].read(offset, limit)

    def end(self, partition: int) -> int:
        check_partition(partition, self.partitions)
        with self._connection.explained():
            return self._readers[partition].end().offset

    def offset_at(self, partition: int, appended_at: int) -> int:
        check_partition(partition, self.partitions)
        with self._connection.explained():
            return self._readers[partition].offset_at(appended_at)

    def erase(self, offsets: Mapping[int, Collection[int]]) -> int:
        """Permanently erases these events' rows and returns the number newly erased.

        The log moves to a new topic, to which everything else is copied. Meanwhile the brokers need
        space for both. Other instances of this log, in any process, must be closed.
        """
        for partition in offsets:
            check_partition(partition, self.partitions)
        erasure = TopicErasure(self._connection, self._name, self._topic, self._row_bytes)
        unerased = erasure.unerased_offsets(self._readers, offsets)
        if any(unerased.values()):
            topic = erasure.moved(self._readers, self._writers, unerased)
            self.close()
            self._use(topic, self.partitions)
        erasure.finish(self._topic)
        return sum(map(len, unerased.values()))

    def remains(self) -> tuple[str, ...]:
        """Describes how long the brokers retain the files of replaced topics."""
        return (
            f"files of earlier topics of {self._name}: until the brokers remove them, within "
            "log.retention.check.interval.ms and log.segment.delete.delay.ms "
            "(six minutes by default); on a broker that is down, once it is back",
        )

    def close(self) -> None:
        """Closes the connections to the brokers."""
        for writer in self._writers:
            writer.close()
        for client in self._clients:
            client.close()

    def remove(self) -> None:
        """Closes the log and removes its topic; for temporary logs."""
        self.close()
        remove_topic(self._connection, self._topic)

    def _use(self, topic: str, partitions: int) -> None:
        """Switches to a topic."""
        connection, row_bytes = self._connection, self._row_bytes
        self._topic = topic
        self._clients = [
            SharedConsumer(connection, row_bytes) for _ in range(min(partitions, _CLIENTS))
        ]
        self._readers = [
            KafkaPartition(connection, self._clients[p % _CLIENTS], topic, p)
            for p in range(partitions)
        ]
        self._writers = [
            PartitionWriter(connection, topic, p, reader, row_bytes)
            for p, reader in enumerate(self._readers)
        ]

    def _check_size(self, rows: Sequence[PackedRow]) -> None:
        for number, (payload, _) in enumerate(rows):
            if len(payload) > self._row_bytes:
                raise BadInput(
                    f"row {number} has {len(payload)} bytes; the limit is {self._row_bytes}",
                    "Store large values externally and put a reference in the row.",
                )
