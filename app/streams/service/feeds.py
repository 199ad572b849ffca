"""Opens the feeds of streams whose events come from a topic of others."""

from __future__ import annotations

import fcntl
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from tondo.app.errors import BadInput, Unavailable
from tondo.app.installation.compose import kafka_topic, platform_at
from tondo.app.installation.settings import StreamSettings
from tondo.features.definitions.sources import Source
from tondo.features.durations import SECOND
from tondo.features.stream.topics.place import topic_place

if TYPE_CHECKING:
    from tondo.features.stream.topics.decoding import Registry
    from tondo.features.stream.topics.feed import TopicFeed


def open_feed(home: str, partition: int, source: Source) -> TopicFeed:
    """Opens the feed of a partition whose source has a topic; the caller closes it."""
    from tondo.features.stream.topics.conversion import Conversion
    from tondo.features.stream.topics.decoding import decoder
    from tondo.features.stream.topics.feed import TopicFeed
    from tondo.features.stream.topics.history import History

    platform = platform_at(Path(home))
    settings, place = platform.settings.stream, topic_place(source.name, str(source.topic))
    conversion = Conversion(source, decoder(_registry(settings)))
    log = platform.event_log(str(source.stream), source.partitions)
    reader = kafka_topic(settings, place, f"{settings.log_prefix}{source.stream}")
    tolerance = platform.settings.lake.future_tolerance_s * SECOND
    history = History(source, partition, platform.lake(), platform.clock, tolerance)
    return TopicFeed(log, partition, reader, conversion, history)


def open_only_feed(home: str, partition: int, source: Source) -> TopicFeed:
    """Like ``open_feed``, once the partition's previous copier on this machine has ended.

    That may outlive its worker for a moment. Raises Unavailable until then.
    """
    _lock_until_exit(platform_at(Path(home)).home.run / "feeds" / f"{source.stream}.{partition}")
    return open_feed(home, partition, source)


@cache
def _lock_until_exit(path: Path) -> BinaryIO:
    path.parent.mkdir(parents=True, exist_ok=True)
    file = path.open("ab")
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        file.close()
        raise Unavailable(
            "the previous copier of the topic is still running", "Try again."
        ) from None
    return file


def _registry(settings: StreamSettings) -> Registry | None:
    from tondo.features.stream.topics.decoding import Registry

    if not settings.registry_url:
        return None
    credentials = None
    if settings.registry_user:
        try:
            password = Path(settings.registry_password_file).read_text().strip()
        except OSError as error:
            raise BadInput(
                f"the password of the schema registry cannot be read: {error}",
                "Check stream.registry_password_file.",
            ) from None
        credentials = (settings.registry_user, password)
    return Registry(settings.registry_url, credentials, settings.log_timeout_s)
