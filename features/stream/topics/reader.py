"""Reads a topic of others with positions of its own."""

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
from tondo.features.stream.kafka.connection import Connection, answering, unavailable
from tondo.features.stream.topics.conversion import Message


class Topic(NamedTuple):
    """What tells a topic from a later one of its name, and its number of partitions."""

    id: str
    partitions: int


class TopicReader:
    """Reads some partitions of a topic.

    ``group`` is a consumer group of its own, in which the brokers' tools can see how far it is.
    Reading needs no permission on it.

    All methods raise Unavailable if the brokers do not answer.
    """

    def __init__(self, connection: Connection, topic: str, group: str) -> None:
        self._connection, self._topic = connection, topic
        self._assigned, self._reached = set[int](), dict[int, int]()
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

    def describe(self) -> Topic:
        """The topic as it is now. Raises NotFound if there is none."""
        seconds = self._connection.deadline().left
        if self._admin is None:
            self._admin = AdminClient(self._connection.settings())
        admin = self._admin
        admin.poll(0)  # empties its queue of log messages
        asked = admin.describe_topics(TopicCollection([self._topic]), request_timeout=seconds)
        try:
            found = asked[self._topic].result(seconds)
        except TimeoutError:
            raise unavailable(self._topic, "no answer in time") from None
        except KafkaException as error:
            if "UNKNOWN_TOPIC" in error.args[0].name():
                raise NotFound(f"there is no topic {self._topic}", "Check its name.") from None
            if error.args[0].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED:
                hint = "Let the user of stream.kafka_user describe and read it."
                raise Unavailable(f"access to the topic {self._topic} is denied", hint) from None
            raise unavailable(self._topic, error.args[0].str()) from error
        return Topic(str(found.topic_id), len(found.partitions))

    def ends(self, partition: int) -> tuple[int, int]:
        """A partition's first offset, and the one after its last."""
        with answering(self._topic):
            seconds = self._connection.deadline().left
            ends = self._consumer.get_watermark_offsets(
                TopicPartition(self._topic, partition), seconds
            )
        if not ends or min(ends) < 0:
            raise unavailable(self._topic, f"the offsets of partition {partition} are unknown")
        return ends[0], ends[1]

    def go_to(self, positions: Mapping[int, int]) -> None:
        """Reads these partitions from these positions on."""
        with answering(self._topic):
            self._consumer.assign([TopicPartition(self._topic, *e) for e in positions.items()])
        self._assigned, self._reached = set(positions), {}
        self._has_read = self._was_disconnected = False

    def read(self, limit: int, seconds: float) -> list[Message]:
        """Up to so many messages; none if none comes in time."""
        with answering(self._topic):
            consumed = self._consumer.consume(limit, seconds)
        if self._was_disconnected:  # the brokers may come back with other messages
            raise unavailable(self._topic, "all connections were lost")
        self._has_read |= bool(consumed)
        messages = []
        for each in consumed:
            if (error := each.error()) is not None:
                if error.code() == KafkaError._PARTITION_EOF:
                    self._reached[each.partition() or 0] = each.offset() or 0
                elif error.code() == KafkaError.GROUP_AUTHORIZATION_FAILED:
                    self._may_commit = False
                else:
                    raise unavailable(self._topic, error.str())
                continue
            kind, time = each.timestamp()
            messages.append(
                Message(
                    each.partition() or 0,
                    each.offset() or 0,
                    time * MILLISECOND,
                    kind == TIMESTAMP_LOG_APPEND_TIME,
                    each.key() or b"",
                    each.value(),
                    _headers(each),
                )
            )
        return messages

    def is_at_end(self) -> bool:
        """Whether it has come to the end of every partition since ``go_to``."""
        return self._assigned <= self._reached.keys()

    def reached(self) -> Mapping[int, int]:
        """The ends up to which partitions were read, including the markers of transactions."""
        return self._reached

    def show(self, positions: Mapping[int, int]) -> None:
        """Tells the brokers how far it has read, for their own tools."""
        if not self._may_commit:
            return
        places = [TopicPartition(self._topic, *each) for each in positions.items()]
        with suppress(KafkaException):
            self._consumer.commit(offsets=places, asynchronous=True)

    def close(self) -> None:
        """Closes the connections to the brokers."""
        self._admin = None
        self._consumer.close()

    def _on_error(self, error: KafkaError) -> None:
        self._was_disconnected |= self._has_read and error.code() == KafkaError._ALL_BROKERS_DOWN


def _headers(message: Any) -> Sequence[tuple[str, bytes | None]]:
    try:
        return message.headers() or ()
    except (UnicodeDecodeError, SystemError):  # a name that is not UTF-8 must not block the topic
        return ()
