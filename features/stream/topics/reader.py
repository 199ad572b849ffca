"""Reads an external Kafka topic at offsets that Tondo tracks itself."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from confluent_kafka import (
    TIMESTAMP_LOG_APPEND_TIME,
    Consumer,
    KafkaError,
    KafkaException,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient

from tondo.features.durations import MILLISECOND
from tondo.features.errors import NotFound, Unavailable
from tondo.features.stream.kafka.connection import (
    KafkaConnection,
    broker_unavailable_error,
    translate_kafka_errors,
)
from tondo.features.stream.topics.decoding import KafkaMessage


class TopicInfo(NamedTuple):
    """A topic's partition count and its id, which changes if the topic is recreated."""

    id: str
    partitions: int


class TopicReader:
    """Reads the assigned partitions of a topic.

    ``group`` is a dedicated consumer group that only exposes progress to Kafka's tools. Reading
    works without permission on that group.

    All methods raise Unavailable if the brokers do not respond.
    """

    def __init__(self, connection: KafkaConnection, topic: str, group: str) -> None:
        self._connection, self._topic = connection, topic
        self._assigned_partitions, self._reached_offsets = set[int](), dict[int, int]()
        self._has_read, self._was_disconnected, self._may_commit = False, False, True
        self._admin: AdminClient | None = None
        self._consumer = Consumer(
            connection.settings(
                group_id=group,
                isolation_level="read_committed",
                enable_auto_commit=False,
                auto_offset_reset="error",
                enable_partition_eof=True,
                fetch_wait_max_ms=50,
                queued_max_messages_kbytes=16_384,
            )
            | {"error_cb": self._on_error}
        )

    def describe(self) -> TopicInfo:
        """Fetches the topic's metadata. Raises NotFound if the topic does not exist."""
        timeout_s = self._connection.new_deadline().left
        if self._admin is None:
            self._admin = AdminClient(self._connection.settings())
        admin = self._admin
        admin.poll(0)  # empties its queue of log messages
        futures = admin.describe_topics(TopicCollection([self._topic]), request_timeout=timeout_s)
        try:
            description = futures[self._topic].result(timeout_s)
        except TimeoutError:
            raise broker_unavailable_error(self._topic, "the request timed out") from None
        except KafkaException as error:
            if "UNKNOWN_TOPIC" in error.args[0].name():
                raise NotFound(f"topic {self._topic} not found", "Check the topic name.") from None
            if error.args[0].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED:
                hint = "Allow stream.kafka_user to describe and read the topic."
                raise Unavailable(f"access to the topic {self._topic} is denied", hint) from None
            raise broker_unavailable_error(self._topic, error.args[0].str()) from error
        return TopicInfo(str(description.topic_id), len(description.partitions))

    def ends(self, partition: int) -> tuple[int, int]:
        """Returns a partition's [start, end) offset range."""
        with translate_kafka_errors(self._topic):
            timeout_s = self._connection.new_deadline().left
            watermarks = self._consumer.get_watermark_offsets(
                TopicPartition(self._topic, partition), timeout_s
            )
        if not watermarks or min(watermarks) < 0:
            raise broker_unavailable_error(
                self._topic, f"the offsets of partition {partition} are unknown"
            )
        return watermarks[0], watermarks[1]

    def go_to(self, positions: Mapping[int, int]) -> None:
        """Assigns these partitions and seeks to the given offsets."""
        with translate_kafka_errors(self._topic):
            self._consumer.assign(
                [TopicPartition(self._topic, *item) for item in positions.items()]
            )
        self._assigned_partitions, self._reached_offsets = set(positions), {}
        self._has_read = self._was_disconnected = False

    def read(self, limit: int, seconds: float) -> list[KafkaMessage]:
        """Returns up to ``limit`` messages, waiting at most ``seconds``."""
        with translate_kafka_errors(self._topic):
            raw_messages = self._consumer.consume(limit, seconds)
        if self._was_disconnected:  # the brokers may come back with other messages
            raise broker_unavailable_error(self._topic, "all connections were lost")
        self._has_read |= bool(raw_messages)
        messages = []
        for message in raw_messages:
            if (error := message.error()) is not None:
                if error.code() == KafkaError._PARTITION_EOF:
                    self._reached_offsets[message.partition() or 0] = message.offset() or 0
                elif error.code() == KafkaError.GROUP_AUTHORIZATION_FAILED:
                    self._may_commit = False
                else:
                    raise broker_unavailable_error(self._topic, error.str())
                continue
            timestamp_type, time = message.timestamp()
            messages.append(
                KafkaMessage(
                    message.partition() or 0,
                    message.offset() or 0,
                    time * MILLISECOND,
                    timestamp_type == TIMESTAMP_LOG_APPEND_TIME,
                    message.key() or b"",
                    message.value(),
                    _read_headers(message),
                )
            )
        return messages

    def is_at_end(self) -> bool:
        """Returns whether the reader has reached the end of every assigned partition."""
        return self._assigned_partitions <= self._reached_offsets.keys()

    def reached(self) -> Mapping[int, int]:
        """Returns the end offset reached in each partition, including transaction markers."""
        return self._reached_offsets

    def show(self, positions: Mapping[int, int]) -> None:
        """Commits offsets to the consumer group, so that Kafka's tools can show the lag."""
        if not self._may_commit:
            return
        offsets = [TopicPartition(self._topic, *item) for item in positions.items()]
        with suppress(KafkaException):
            self._consumer.commit(offsets=offsets, asynchronous=True)

    def close(self) -> None:
        """Closes the connections to the brokers."""
        self._admin = None
        self._consumer.close()

    def _on_error(self, error: KafkaError) -> None:
        self._was_disconnected |= self._has_read and error.code() == KafkaError._ALL_BROKERS_DOWN


def _read_headers(message: Any) -> Sequence[tuple[str, bytes | None]]:
    try:
        return message.headers() or ()
    except UnicodeDecodeError, SystemError:  # a name that is not UTF-8 must not block the topic
        return ()
