"""Manages a log's topics. Kafka events are immutable, so each erasure creates a new topic.

The first topic is named after the log, and later topics add a number. A topic has one week of
retention while it is being filled. Switching it to unlimited retention marks it as current, so an
abandoned copy is never read and eventually expires. The first topic is emptied rather than deleted,
so that the log is never mistaken for a new one.
"""

from __future__ import annotations

from collections.abc import Mapping
from concurrent.futures import Future
from typing import Any

from confluent_kafka import KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ConfigSource,
    NewTopic,
    ResourceType,
)

from tondo.features.errors import Conflict
from tondo.features.stream.kafka.connection import (
    CallDeadline,
    KafkaConnection,
    broker_unavailable_error,
    translate_kafka_errors,
)
from tondo.features.stream.log import partition_count_error

_RETAIN_FOREVER, _ONE_WEEK_MS, _ONE_SECOND_MS = "-1", str(7 * 86_400_000), "1000"
_RETENTION_KEY = "retention.ms"
_IN_SYNC_KEY, _UNCLEAN_KEY = "min.insync.replicas", "unclean.leader.election.enable"
_REQUIRED_CONFIG = {"cleanup.policy": "delete", _RETENTION_KEY: _RETAIN_FOREVER}
_BATCH_OVERHEAD_BYTES = 1 << 20
"""An upper bound on a batch's overhead, in addition to its rows."""
_CONFIRMATIONS = 5
_CONNECT_TIMEOUT_S = 0.5
_MISSING_TOPIC_CODES = (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError.LEADER_NOT_AVAILABLE)
_CREATE_TIMEOUT_REASON = "topic creation timed out"


def current_topic(admin: AdminClient, log_name: str, deadline: CallDeadline) -> str:
    """Returns a log's current topic, defaulting to the name of its first topic."""
    for number in reversed(_list_topic_numbers(admin, log_name, deadline)):
        topic = _topic_name(log_name, number)
        if _fetch_config(admin, topic, deadline)[_RETENTION_KEY].value == _RETAIN_FOREVER:
            return topic
    return log_name


def create_next_topic(admin: AdminClient, log_name: str, topic: str, deadline: CallDeadline) -> str:
    """Creates an empty topic with the settings of ``topic``, and returns its name."""
    new_name = _topic_name(log_name, max([0, *_list_topic_numbers(admin, log_name, deadline)]) + 1)
    partitions = admin.list_topics(topic, timeout=deadline.left).topics[topic].partitions
    config = {
        name: str(entry.value)
        for name, entry in _fetch_config(admin, topic, deadline).items()
        if entry.source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value
    }
    config[_RETENTION_KEY] = _ONE_WEEK_MS
    spec = NewTopic(new_name, len(partitions), len(partitions[0].replicas), config=config)
    _wait_for_results(
        admin.create_topics([spec], operation_timeout=deadline.left), new_name, deadline
    )
    _wait_for_partitions(admin, new_name, len(partitions), deadline)
    return new_name


def mark_topic_current(admin: AdminClient, topic: str, deadline: CallDeadline) -> None:
    """Marks a fully copied topic as the log's current topic."""
    _set_config(admin, topic, _RETENTION_KEY, _RETAIN_FOREVER, deadline)


def wait_until_current(connection: KafkaConnection, log_name: str, topic: str) -> None:
    """Waits until new clients find the topic, since brokers learn of the mark with a delay."""
    deadline, confirmations = connection.new_deadline(), 0
    while confirmations < _CONFIRMATIONS:  # each new client may ask another broker
        if deadline.is_expired:
            raise broker_unavailable_error(f"topic {topic}", "the switch was not confirmed")
        is_current = current_topic(AdminClient(connection.settings()), log_name, deadline) == topic
        confirmations = confirmations + 1 if is_current else 0


def retire_topics(admin: AdminClient, log_name: str, topic: str, deadline: CallDeadline) -> None:
    """Cleans up superseded topics by emptying the original topic and deleting the rest."""
    names = [
        _topic_name(log_name, number) for number in _list_topic_numbers(admin, log_name, deadline)
    ]
    old_topics = [name for name in names if name != topic]
    if old_topics:
        futures = admin.delete_topics(old_topics, operation_timeout=deadline.left)
        _wait_for_results(
            futures, ", ".join(old_topics), deadline, ignore_code=KafkaError.UNKNOWN_TOPIC_OR_PART
        )
    if topic != log_name:
        _set_config(admin, log_name, _RETENTION_KEY, _ONE_SECOND_MS, deadline)
        partition_ids = range(_count_partitions(admin, log_name, deadline))
        partition_ends = [TopicPartition(log_name, number, -1) for number in partition_ids]
        _wait_for_results(admin.delete_records(partition_ends), log_name, deadline)


def _topic_name(log_name: str, number: int) -> str:
    # Stream names cannot contain dots, so this cannot collide with another log.
    return f"{log_name}.g{number}"


def _list_topic_numbers(admin: AdminClient, log_name: str, deadline: CallDeadline) -> list[int]:
    """Returns the sorted numeric suffixes of the topics that erasures have created."""
    names = (
        name.partition(f"{log_name}.g") for name in admin.list_topics(timeout=deadline.left).topics
    )
    return sorted(int(suffix) for prefix, _, suffix in names if not prefix and suffix.isdecimal())


def _fetch_config(
    admin: AdminClient,
    topic: str,
    deadline: CallDeadline,
    timeout_reason: str = "the request timed out",
) -> dict[str, Any]:
    resource = ConfigResource(ResourceType.TOPIC, topic)
    futures = admin.describe_configs([resource], request_timeout=deadline.left)
    (entries,) = _wait_for_results(futures, topic, deadline, timeout_reason=timeout_reason)
    return dict(entries)


def _set_config(
    admin: AdminClient, topic: str, name: str, value: str, deadline: CallDeadline
) -> None:
    entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[entry])
    futures = admin.incremental_alter_configs([resource], request_timeout=deadline.left)
    _wait_for_results(futures, topic, deadline)


def _wait_for_results(
    futures: Mapping[Any, Future[Any]],
    topic: str,
    deadline: CallDeadline,
    *,
    ignore_code: int | None = None,
    timeout_reason: str = "the request timed out",
) -> list[Any]:
    """Waits for Kafka admin futures, ignoring errors with the code ``ignore_code``.

    On timeout, raises Unavailable with ``timeout_reason``.
    """
    results = []
    for future in futures.values():
        try:
            results.append(future.result(deadline.left))
        except TimeoutError:
            raise broker_unavailable_error(f"topic {topic}", timeout_reason) from None
        except KafkaException as error:
            if error.args[0].code() != ignore_code:
                raise
    return results


def open_topic(
    connection: KafkaConnection,
    log_name: str,
    partitions: int,
    replication: int,
    max_row_bytes: int,
) -> str:
    """Returns the name of a log's topic, creating the topic if needed.

    A new topic has ``replication`` replicas, or one on each broker if there are fewer.
    Raises Conflict if its partition count differs or its settings could delete every event.
    """
    deadline = connection.new_deadline()
    with translate_kafka_errors(f"topic {log_name}"):
        admin = _connect_admin(connection, deadline)
        topic = current_topic(admin, log_name, deadline)
        if not _count_partitions(admin, topic, deadline):
            replication = min(replication, len(admin.list_topics(timeout=deadline.left).brokers))
            config = _new_topic_config(replication, max_row_bytes)
            spec = NewTopic(topic, partitions, replication, config=config)
            futures = admin.create_topics([spec], operation_timeout=deadline.left)
            exists_code = KafkaError.TOPIC_ALREADY_EXISTS
            _wait_for_results(
                futures,
                topic,
                deadline,
                ignore_code=exists_code,
                timeout_reason=_CREATE_TIMEOUT_REASON,
            )
        count = _wait_for_partitions(admin, topic, 1, deadline)
        if count != partitions:
            raise partition_count_error(topic, count, partitions)
        _check_retention(admin, topic, deadline)
        return topic


def require_replicas(connection: KafkaConnection, topic: str, replication: int) -> None:
    """Makes sure that a topic survives the loss of a broker, if there are several.

    Raises Conflict if the topic has a single copy.
    """
    deadline = connection.new_deadline()
    with translate_kafka_errors(f"topic {topic}"):
        admin = _connect_admin(connection, deadline)
        cluster = admin.list_topics(topic, timeout=deadline.left)
        partitions = cluster.topics[topic].partitions.values()
        copies = min((len(partition.replicas) for partition in partitions), default=0)
        if copies == 1 and len(cluster.brokers) > 1:
            raise Conflict(
                f"the topic {topic} has a single copy, so the loss of one of the "
                f"{len(cluster.brokers)} brokers would lose acknowledged events",
                f"Give it {min(replication, len(cluster.brokers))} replicas with "
                "kafka-reassign-partitions.sh, or set stream.kafka_replication to 1.",
            )
        if copies < 2:
            return
        config = _fetch_config(admin, topic, deadline)
        if copies > 2 and config[_IN_SYNC_KEY].value == "1":
            _set_config(admin, topic, _IN_SYNC_KEY, "2", deadline)
        if config[_UNCLEAN_KEY].value != "false":
            _set_config(admin, topic, _UNCLEAN_KEY, "false", deadline)


def _connect_admin(connection: KafkaConnection, deadline: CallDeadline) -> AdminClient:
    """Connects an admin client, failing early if a broker rejects the connection."""
    admin = AdminClient(connection.settings())
    while True:
        try:
            admin.list_topics(timeout=min(deadline.left, _CONNECT_TIMEOUT_S))
        except KafkaException:
            admin.poll(0)  # delivers the log message with the reason to the connection
            if connection.was_rejected or deadline.is_expired:
                raise
        else:
            return admin


def remove_topic(connection: KafkaConnection, topic: str) -> None:
    """Deletes a topic and all its events."""
    deadline = connection.new_deadline()
    with translate_kafka_errors(f"topic {topic}"):
        admin = AdminClient(connection.settings())
        futures = admin.delete_topics([topic], operation_timeout=deadline.left)
        _wait_for_results(futures, topic, deadline, timeout_reason="topic deletion timed out")


def _count_partitions(admin: AdminClient, topic: str, deadline: CallDeadline) -> int:
    """Returns a topic's partition count, or 0 if the topic does not exist."""
    metadata = admin.list_topics(topic, timeout=deadline.left).topics[topic]
    if metadata.error is not None and metadata.error.code() not in _MISSING_TOPIC_CODES:
        raise KafkaException(metadata.error)
    return len(metadata.partitions)


def _wait_for_partitions(
    admin: AdminClient, topic: str, min_count: int, deadline: CallDeadline
) -> int:
    """Waits for a new topic's partitions to become visible, and returns their count."""
    while (count := _count_partitions(admin, topic, deadline)) < min_count:
        if deadline.is_expired:
            raise broker_unavailable_error(f"topic {topic}", _CREATE_TIMEOUT_REASON)
        admin.poll(0.02)
    return count


def _new_topic_config(replication: int, max_row_bytes: int) -> dict[str, str]:
    """Returns the configuration for a new topic with the given replication factor."""
    config = {
        **_REQUIRED_CONFIG,
        "max.message.bytes": str(max_row_bytes + _BATCH_OVERHEAD_BYTES),
        _IN_SYNC_KEY: str(max(replication - 1, 1)),
        _UNCLEAN_KEY: "false",
    }
    if replication == 1:
        config["flush.messages"] = "1"  # without replicas, events must be on disk at once
    return config


def _check_retention(admin: AdminClient, topic: str, deadline: CallDeadline) -> None:
    config = _fetch_config(
        admin, topic, deadline, timeout_reason="could not read the topic configuration"
    )
    actual_config = {name: config[name].value for name in _REQUIRED_CONFIG}
    unsafe_settings = [
        f"{name}={actual_config[name]}"
        for name, value in _REQUIRED_CONFIG.items()
        if actual_config[name] != value
    ]
    if unsafe_settings:
        raise Conflict(
            f"the topic {topic} has {', '.join(unsafe_settings)}, which could delete every event",
            "Set cleanup.policy=delete and retention.ms=-1. Use retention.bytes to limit its size.",
        )
