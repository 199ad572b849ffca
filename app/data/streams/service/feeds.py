"""Opens the feeds that copy external Kafka topics into streams."""

from __future__ import annotations

import os
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from tondo.app.errors import BadInput, Unavailable
from tondo.app.installation.compose import platform_at
from tondo.app.installation.pending_erasures import check_not_paused, read_pending
from tondo.features.definitions.sources import Source
from tondo.features.durations import SECOND
from tondo.features.stream.backends import StreamSettings, kafka_topic
from tondo.features.system.file_locks import open_locked
from tondo.features.values.topic_urls import parse_topic_url

if TYPE_CHECKING:
    from tondo.features.stream.topics.feed import TopicFeed
    from tondo.features.stream.topics.registry import Registry


def open_feed(home: str, partition: int, source: Source) -> TopicFeed:
    """Opens the Kafka feed for one partition of a source. The caller must close it."""
    from tondo.features.stream.topics.conversion import MessageConverter
    from tondo.features.stream.topics.decoding import decoder
    from tondo.features.stream.topics.feed import TopicFeed
    from tondo.features.stream.topics.history import TopicHistory

    platform = platform_at(Path(home))
    check_not_paused(str(source.stream), read_pending(platform.home).paused_topics)
    settings, topic = platform.settings.stream, parse_topic_url(source.name, str(source.topic))
    converter = MessageConverter(source, decoder(_open_schema_registry(settings)))
    log = platform.event_log(str(source.stream), source.partitions)
    reader = kafka_topic(settings, topic, f"{settings.log_prefix}{source.stream}")
    tolerance = platform.settings.lake.future_tolerance_s * SECOND
    history = TopicHistory(source, partition, platform.lake(), platform.clock, tolerance)
    return TopicFeed(log, partition, reader, converter, history)


def open_exclusive_feed(home: str, partition: int, source: Source) -> TopicFeed:
    """Opens a partition's feed under an exclusive, machine-wide lock.

    Raises Unavailable if the previous consumer process still holds the lock. That process can
    briefly outlive its worker.
    """
    _lock_until_exit(platform_at(Path(home)).home.run / "feeds" / f"{source.stream}.{partition}")
    return open_feed(home, partition, source)


@cache
def _lock_until_exit(path: Path) -> BinaryIO:
    path.parent.mkdir(parents=True, exist_ok=True)
    busy = Unavailable("the topic's previous consumer is still running", "Try again.")
    return os.fdopen(open_locked(path, busy=busy), "ab")


def _open_schema_registry(settings: StreamSettings) -> Registry | None:
    from tondo.features.stream.topics.registry import Registry

    if not settings.registry_url:
        return None
    credentials = None
    if settings.registry_user:
        try:
            password = Path(settings.registry_password_file).read_text().strip()
        except OSError as error:
            raise BadInput(
                f"cannot read the schema registry password: {error}",
                "Check stream.registry_password_file.",
            ) from None
        credentials = (settings.registry_user, password)
    return Registry(settings.registry_url, credentials, settings.log_timeout_s)
