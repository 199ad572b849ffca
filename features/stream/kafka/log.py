"""An event log backed by a Kafka topic. Message keys hold frames, and values hold rows."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import nullcontext
from typing import Any

from tondo.features.errors import BadInput
from tondo.features.stream.event_batch import EventBatch
from tondo.features.stream.kafka.connection import Access, KafkaConnection
from tondo.features.stream.kafka.erasure import TopicErasure
from tondo.features.stream.kafka.partition import KafkaPartition
from tondo.features.stream.kafka.reader import SharedConsumer
from tondo.features.stream.kafka.topic import open_topic, remove_topic, require_replicas
from tondo.features.stream.kafka.writer import PartitionWriter
from tondo.features.stream.log import (
    AppendHold,
    EventLog,
    check_partition,
    check_partition_count,
)
from tondo.features.stream.rows import PackedRow, pack_rows
from tondo.features.system.clock import Clock

MAX_ROW_BYTES = 16 << 20
"""The maximum row size in bytes."""

_MAX_CONSUMERS = 4  # the number of partitions that can be read concurrently


class KafkaLog(EventLog):
    """An EventLog stored in a Kafka topic, which is created if it does not exist.

    Each append is one transaction. On return, it is durable on all in-sync replicas, or on disk if
    the topic is not replicated. A new writer fences off the partition's previous writer, which gets
    Conflict but can take over again. ``timeout_s`` is the timeout for each call. Raises Conflict if
    the topic has a different partition count, or if its retention settings could delete every
    event.

    An append that raises Unavailable may still have been committed, but never partially.
    """

    def __init__(
        self,
        servers: str,
        topic: str,
        partitions: int,
        clock: Clock,
        *,
        timeout_s: float = 10.0,
        replication: int = 3,
        row_bytes: int = MAX_ROW_BYTES,
        access: Access | None = None,
    ) -> None:
        check_partition_count(partitions)
        self._connection = KafkaConnection(servers, timeout_s, access or Access())
        self._row_bytes = row_bytes
        self._clock = clock
        self._name = topic
        self._replication, self._may_append = replication, replication == 1
        with self._connection.explain_timeouts():
            current_topic = open_topic(self._connection, topic, partitions, replication, row_bytes)
        self._bind_topic(current_topic, partitions)

    @property
    def topic(self) -> str:
        """The topic that has the log's events. An erasure replaces it."""
        return self._topic

    @property
    def partitions(self) -> int:
        return len(self._readers)

    def append(self, partition: int, rows: Sequence[Mapping[str, Any]]) -> int:
        """Durably appends rows in order and returns the next offset.

        Raises BadInput if a row exceeds ``row_bytes``, and Conflict if another process has taken
        over the partition or the topic lacks replicas. In these cases, no rows are appended.
        """
        packed_rows = pack_rows(rows)
        check_partition(partition, self.partitions)
        self._check_row_sizes(packed_rows)
        writer = self._writers[partition]
        with self._connection.explain_timeouts():
            if packed_rows and not self._may_append:  # not when opening, so that reads go on
                require_replicas(self._connection, self._topic, self._replication)
                self._may_append = True
            return writer.append(packed_rows, self._clock) if packed_rows else writer.settle()

    def read(self, partition: int, offset: int, limit: int) -> EventBatch:
        check_partition(partition, self.partitions)
        with self._connection.explain_timeouts():
            return self._readers[partition].read(offset, limit)

    def end(self, partition: int) -> int:
        check_partition(partition, self.partitions)
        with self._connection.explain_timeouts():
            return self._readers[partition].end().offset

    def offset_at(self, partition: int, appended_at: int) -> int:
        check_partition(partition, self.partitions)
        with self._connection.explain_timeouts():
            return self._readers[partition].offset_at(appended_at)

    def erase(self, offsets: Mapping[int, Collection[int]], hold: AppendHold = nullcontext) -> int:
        """Permanently erases the events at these offsets and returns the number newly erased.

        All other events are copied to a new topic, so the brokers temporarily need space for both
        topics. All other instances of this log, in any process, must be reopened afterward.
        """
        for partition in offsets:
            check_partition(partition, self.partitions)
        erasure = TopicErasure(self._connection, self._name, self._topic, self._row_bytes)
        offsets_to_erase = erasure.unerased_offsets(self._readers, offsets)
        if any(offsets_to_erase.values()):
            topic = erasure.move_to_new_topic(self._readers, self._writers, offsets_to_erase, hold)
            self.close()
            self._bind_topic(topic, self.partitions)
        erasure.finish(self._topic)
        return sum(map(len, offsets_to_erase.values()))

    def remains(self) -> tuple[str, ...]:
        """Describes how long the brokers retain the files of replaced topics."""
        return (
            f"old topic files for log {self._name}: retained until the brokers delete them, within "
            "log.retention.check.interval.ms and log.segment.delete.delay.ms "
            "(six minutes by default); an offline broker removes them after it restarts",
        )

    def close(self) -> None:
        """Closes the connections to the brokers."""
        for writer in self._writers:
            writer.close()
        for client in self._clients:
            client.close()

    def remove(self) -> None:
        """Closes the log and deletes its topic. Intended for temporary logs."""
        self.close()
        remove_topic(self._connection, self._topic)

    def _bind_topic(self, topic: str, partition_count: int) -> None:
        """Creates the readers and writers for a topic."""
        connection, row_bytes = self._connection, self._row_bytes
        self._topic = topic
        self._clients = [
            SharedConsumer(connection, row_bytes)
            for _ in range(min(partition_count, _MAX_CONSUMERS))
        ]
        self._readers = [
            KafkaPartition(connection, self._clients[partition % _MAX_CONSUMERS], topic, partition)
            for partition in range(partition_count)
        ]
        self._writers = [
            PartitionWriter(connection, topic, partition, reader, row_bytes)
            for partition, reader in enumerate(self._readers)
        ]

    def _check_row_sizes(self, rows: Sequence[PackedRow]) -> None:
        for index, (payload, _) in enumerate(rows):
            if len(payload) > self._row_bytes:
                raise BadInput(
                    f"row {index} has {len(payload)} bytes; the limit is {self._row_bytes}",
                    "Store large values externally and put a reference in the row.",
                )
