"""The event logs that settings can name: their settings, and one entry for each.

No other module branches on a log's name. Drivers are imported only when a log is opened.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal, NamedTuple

from pydantic import BeforeValidator, Field, model_validator

from tondo.features.errors import Conflict
from tondo.features.system.clock import Clock
from tondo.features.system.files import read_or_create
from tondo.features.system.settings_types import (
    EMBEDDED,
    AbsolutePath,
    Seconds,
    Server,
    SettingsGroup,
    has_password,
    require_choice,
)

if TYPE_CHECKING:
    from tondo.features.stream.kafka import Access
    from tondo.features.stream.log import EventLog
    from tondo.features.stream.topics.reader import TopicReader
    from tondo.features.values.topic_urls import TopicAddress


class LogBackend(NamedTuple):
    """How one kind of event log is opened and backed up.

    Attributes:
        open: Takes the settings, a stream, its partition count, a clock, and the home's folder for
            logs. Erasures call the log's ``erase``, and their proofs quote its ``remains``.
        server: Where the events are, or None if they are in the folder, which backups copy.
        lends_redis: Whether Ray and the gateway may keep their state at its ``redis_url`` too.
    """

    open: Callable[[StreamSettings, str, int, Clock, Path], EventLog]
    server: Server | None
    lends_redis: bool = False


class StreamSettings(SettingsGroup):
    """Settings for stream workers and the event log backend."""

    flush_s: Seconds
    land_s: Seconds
    snapshot_s: Seconds
    checkpoint_dir: AbsolutePath
    log: Annotated[str, BeforeValidator(lambda name: require_choice(name, EVENT_LOGS))]
    log_prefix: Annotated[str, Field(pattern=r"^[A-Za-z0-9._-]{1,100}$")]
    log_timeout_s: Seconds
    kafka_servers: Annotated[str, Field(min_length=1)]
    kafka_replication: Annotated[int, Field(ge=1)]
    kafka_tls: bool
    kafka_ca_file: AbsolutePath
    kafka_certificate_file: AbsolutePath
    kafka_key_file: AbsolutePath
    kafka_user: str
    kafka_password_file: AbsolutePath
    kafka_mechanism: Literal["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]
    registry_url: Annotated[str, Field(pattern=r"^(https?://[^\s/]+\S*)?$")]
    registry_user: str
    registry_password_file: AbsolutePath
    redis_url: Annotated[str, Field(pattern=r"^(redis|rediss|unix)://")]
    redis_password_file: str
    redis_replicas: Annotated[int, Field(ge=0)] | Literal["auto"]
    redis_must_fsync: bool

    @model_validator(mode="after")
    def _reject_inline_password(self) -> StreamSettings:
        if has_password(self.redis_url):
            raise ValueError("redis_url contains a password: put it in redis_password_file")
        return self

    @property
    def backend(self) -> LogBackend:
        """The entry of the event log in use."""
        return EVENT_LOGS[self.log]

    @property
    def is_on_server(self) -> bool:
        """Whether the events are outside the home."""
        return self.backend.server is not None


def pin_log_backend(folder: Path, settings: StreamSettings) -> None:
    """Pins a stream to its log backend, since offsets are only valid within one log.

    Raises Conflict if the backend has changed: workers would resume at their old offsets and
    silently skip events in the new log.
    """
    name_on_server = f"{settings.log}, {settings.log_prefix}{folder.name}"
    backend = name_on_server if settings.is_on_server else EMBEDDED
    was_embedded = (folder / "partitions").exists()  # earlier versions kept no record
    old_backend = read_or_create(folder / "kept-by", EMBEDDED if was_embedded else backend)
    if old_backend != backend:
        raise Conflict(
            f"stream {folder.name!r} has its events in another log: {old_backend}, not {backend}",
            "Restore stream.log and stream.log_prefix, or give the source a new stream "
            f"and table. If the stream has never received events, remove {folder}.",
        )


def _open_embedded_log(
    settings: StreamSettings, stream: str, partitions: int, clock: Clock, folder: Path
) -> EventLog:
    from tondo.features.stream.embedded import EmbeddedLog

    return EmbeddedLog(folder / stream, partitions, clock=clock)


def kafka_topic(settings: StreamSettings, address: TopicAddress, group: str) -> TopicReader:
    """Returns a reader for an external Kafka topic, using consumer group ``group``."""
    from tondo.features.stream.kafka.connection import KafkaConnection
    from tondo.features.stream.topics.reader import TopicReader

    connection = KafkaConnection(address.servers, settings.log_timeout_s, _kafka_access(settings))
    return TopicReader(connection, address.topic, group)


def _kafka_access(settings: StreamSettings) -> Access:
    """Returns the TLS and SASL options for the Kafka brokers."""
    from tondo.features.stream.kafka import Access

    return Access(
        tls=settings.kafka_tls,
        user=settings.kafka_user,
        password_file=settings.kafka_password_file,
        mechanism=settings.kafka_mechanism,
        ca_file=settings.kafka_ca_file,
        certificate_file=settings.kafka_certificate_file,
        key_file=settings.kafka_key_file,
    )


def open_kafka_log(
    settings: StreamSettings, stream: str, partitions: int, clock: Clock, folder: Path
) -> EventLog:
    """Opens a stream's event log in Kafka."""
    from tondo.features.stream.kafka import KafkaLog

    return KafkaLog(
        settings.kafka_servers,
        f"{settings.log_prefix}{stream}",
        partitions,
        clock,
        timeout_s=settings.log_timeout_s,
        replication=settings.kafka_replication,
        access=_kafka_access(settings),
    )


def open_redis_log(
    settings: StreamSettings, stream: str, partitions: int, clock: Clock, folder: Path
) -> EventLog:
    """Opens a stream's event log in Redis."""
    from tondo.features.stream.redis import RedisLog

    password_file = settings.redis_password_file
    return RedisLog(
        settings.redis_url,
        f"{settings.log_prefix}{stream}",
        partitions,
        clock,
        timeout_s=settings.log_timeout_s,
        replicas=None if settings.redis_replicas == "auto" else settings.redis_replicas,
        must_fsync=settings.redis_must_fsync,
        password_file=Path(password_file) if password_file else None,
    )


EVENT_LOGS = {
    EMBEDDED: LogBackend(_open_embedded_log, server=None),
    "kafka": LogBackend(open_kafka_log, Server("confluent_kafka", "kafka_servers", "log_prefix")),
    "redis": LogBackend(
        open_redis_log, Server("redis", "redis_url", "log_prefix"), lends_redis=True
    ),
}
