"""The connection to Redis, and the translation of its errors."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.cluster import RedisCluster
from redis.retry import Retry

from tondo.features.errors import BadInput, Unavailable
from tondo.features.system.files import read_password
from tondo.features.system.redis_server import tls_hint


@dataclass(frozen=True, slots=True)
class RedisOptions:
    """The address of Redis and its deadline.

    ``url`` is ``redis://``, ``rediss://`` (TLS) or ``unix://``; the password is in a file of its
    own. ``deadline_s`` limits each answer, in seconds.
    """

    url: str
    deadline_s: float = 2.0
    password_file: str = ""


def connect(options: RedisOptions) -> redis.Redis:
    """A client that connects with its first command; threads may share it.

    It reconnects once if the connection was lost. Commands that took too long are not repeated.
    Raises BadInput for an invalid URL.
    """
    retry = Retry(NoBackoff(), 1, supported_errors=(redis.ConnectionError,))
    try:
        return redis.Redis.from_url(options.url, retry=retry, **_settings(options))
    except ValueError as error:
        raise BadInput(
            f"the URL of Redis is invalid: {error}", "Use a URL such as redis://HOST:6379/0."
        ) from None


def connect_cluster(options: RedisOptions) -> RedisCluster:
    """A client that has asked a server of a Redis Cluster for all others, and repeats nothing."""
    return RedisCluster.from_url(options.url, retry=Retry(NoBackoff(), 0), **_settings(options))


def _settings(options: RedisOptions) -> dict[str, Any]:
    settings: dict[str, Any] = dict.fromkeys(
        ("socket_timeout", "socket_connect_timeout"), options.deadline_s
    )
    if options.password_file:
        settings["password"] = read_password(options.password_file, "Redis")
    return settings


@contextlib.contextmanager
def answers(what: str) -> Iterator[None]:
    """Translates errors of Redis into Unavailable."""
    try:
        yield
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        raise Unavailable(f"{what} cannot be reached: {error}", _hint(error)) from error


def _hint(error: Exception) -> str:
    message = str(error)
    if isinstance(error, (redis.exceptions.MovedError, redis.exceptions.ClusterCrossSlotError)):
        return "Use a standalone Redis, not a cluster: a read is one transaction over several keys."
    if isinstance(error, redis.AuthenticationError) or message.startswith(("NOAUTH", "NOPERM")):
        return "Set the user and password that Redis expects."
    if message.startswith("OOM") or isinstance(error, redis.OutOfMemoryError):
        return "Raise the maxmemory of Redis, or drop versions: Redis is full."
    if isinstance(error, redis.ReadOnlyError):
        return "Use the address of the primary: this is a replica."
    if message.startswith("MISCONF"):
        return "Check the disk of Redis: it may be full."
    return tls_hint(error) or "Check that Redis runs at this address and is reachable from here."
