"""Erases events by copying the topic without them and switching to the copy."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing

from confluent_kafka.admin import AdminClient

from tondo.features.errors import Conflict
from tondo.features.stream.frames import new_append_id, reencode_frames, tombstone_frame
from tondo.features.stream.kafka.connection import KafkaConnection, translate_kafka_errors
from tondo.features.stream.kafka.partition import KafkaPartition
from tondo.features.stream.kafka.reader import KafkaRecord, SharedConsumer
from tondo.features.stream.kafka.topic import (
    create_next_topic,
    mark_topic_current,
    retire_topics,
    wait_until_current,
)
from tondo.features.stream.kafka.writer import PartitionWriter
from tondo.features.stream.log import MIN_TIMESTAMP, AppendHold

_MAX_CATCH_UP_ROUNDS = 10
_BATCH_SIZE = 256  # events per transaction, all held in memory

OffsetsByPartition = Mapping[int, Collection[int]]


class TopicErasure:
    """Erases events from a log's topic. Methods raise Unavailable on broker failures."""

    def __init__(
        self, connection: KafkaConnection, log_name: str, topic: str, max_row_bytes: int
    ) -> None:
        self._connection = connection
        self._log_name, self._topic = log_name, topic
        self._row_bytes = max_row_bytes
        self._admin = AdminClient(connection.settings())

    def unerased_offsets(
        self, readers: Sequence[KafkaPartition], offsets: OffsetsByPartition
    ) -> dict[int, set[int]]:
        """Returns the offsets that exist and are not yet erased, by partition."""
        return {
            partition: _unerased_offsets(readers[partition], set(offsets[partition]))
            for partition in offsets
        }

    def move_to_new_topic(
        self,
        readers: Sequence[KafkaPartition],
        writers: Sequence[PartitionWriter],
        offsets_to_erase: OffsetsByPartition,
        hold: AppendHold,
    ) -> str:
        """Copies the log to a new topic, erasing the given events, and returns the topic name.

        Raises Conflict if another process appends inside ``hold``.
        """
        with translate_kafka_errors(f"topic {self._topic}"):
            topic = create_next_topic(
                self._admin, self._log_name, self._topic, self._connection.new_deadline()
            )
        copied_offsets = [reader.offset_at(MIN_TIMESTAMP) for reader in readers]

        def copy_new_events() -> int:
            start_total = sum(copied_offsets)
            for partition, reader in enumerate(readers):
                offsets = range(copied_offsets[partition], reader.end().offset)
                if offsets:
                    self._copy(
                        reader, topic, partition, offsets, offsets_to_erase.get(partition, ())
                    )
                    copied_offsets[partition] = offsets.stop
            return sum(copied_offsets) - start_total

        for _ in range(_MAX_CATCH_UP_ROUNDS):
            if copy_new_events() <= _BATCH_SIZE:
                break
        with hold():
            for writer in writers:
                writer.settle()  # fences off previous writers
            copy_new_events()
            if copied_offsets != [reader.end().offset for reader in readers]:
                raise Conflict(
                    f"another process appended to topic {self._topic} during the erasure",
                    "Stop all writers and try again.",
                )
            with translate_kafka_errors(f"topic {topic}"):
                mark_topic_current(self._admin, topic, self._connection.new_deadline())
                wait_until_current(self._connection, self._log_name, topic)
        return topic

    def finish(self, topic: str) -> None:
        """Removes all topics of the log except the current one."""
        with translate_kafka_errors(f"a previous topic of log {self._log_name}"):
            retire_topics(self._admin, self._log_name, topic, self._connection.new_deadline())

    def _copy(
        self,
        source: KafkaPartition,
        topic: str,
        partition: int,
        offsets: range,
        offsets_to_erase: Collection[int],
    ) -> None:
        client = SharedConsumer(self._connection, self._row_bytes)
        destination = KafkaPartition(self._connection, client, topic, partition)
        writer = PartitionWriter(self._connection, topic, partition, destination, self._row_bytes)
        with closing(client), closing(writer):
            for records in _read_batches(source, offsets.start, offsets.stop):
                events = [
                    tombstone_frame(record.frame)
                    if record.frame.offset in offsets_to_erase
                    else (record.frame, record.payload)
                    for record in records
                ]
                writer.put(reencode_frames(events, new_append_id()))


def _unerased_offsets(reader: KafkaPartition, offsets: Collection[int]) -> set[int]:
    retained_offsets = range(reader.offset_at(MIN_TIMESTAMP), reader.end().offset)
    candidates = {offset for offset in offsets if offset in retained_offsets}
    if not candidates:
        return candidates
    return {
        record.frame.offset
        for records in _read_batches(reader, min(candidates), max(candidates) + 1)
        for record in records
        if record.frame.offset in candidates and not record.frame.erased
    }


def _read_batches(reader: KafkaPartition, start: int, end: int) -> Iterator[list[KafkaRecord]]:
    """Yields batches of records with offsets in [start, end)."""
    while start < end:
        records = reader.records(start, min(_BATCH_SIZE, end - start))
        yield records
        start += len(records)
