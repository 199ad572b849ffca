"""Redis client setup and error translation."""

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
    """Connection settings for Redis.

    ``url`` starts with ``redis://``, ``rediss://`` (TLS) or ``unix://``. The password is read from
    ``password_file``. ``deadline_s`` is the timeout per response, in seconds.
    """

    url: str
    deadline_s: float = 2.0
    password_file: str = ""


def connect(options: RedisOptions) -> redis.Redis:
    """Creates a thread-safe client that connects lazily.

    It reconnects once if the connection was lost. Commands that time out are not retried.
    Raises BadInput for an invalid URL.
    """
    retry = Retry(NoBackoff(), 1, supported_errors=(redis.ConnectionError,))
    try:
        return redis.Redis.from_url(options.url, retry=retry, **_connection_kwargs(options))
    except ValueError as error:
        raise BadInput(
            f"invalid Redis URL: {error}", "Use a URL such as redis://HOST:6379/0."
        ) from None


def connect_cluster(options: RedisOptions) -> RedisCluster:
    """Connects to a Redis Cluster, discovering its nodes from one server. Retries are disabled."""
    return RedisCluster.from_url(
        options.url, retry=Retry(NoBackoff(), 0), **_connection_kwargs(options)
    )


def _connection_kwargs(options: RedisOptions) -> dict[str, Any]:
    settings: dict[str, Any] = dict.fromkeys(
        ("socket_timeout", "socket_connect_timeout"), options.deadline_s
    )
    if options.password_file:
        settings["password"] = read_password(options.password_file, "Redis")
    return settings


@contextlib.contextmanager
def translate_errors(subject: str) -> Iterator[None]:
    """Translates Redis errors into Unavailable."""
    try:
        yield
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        raise Unavailable(f"{subject} cannot be reached: {error}", _error_hint(error)) from error


def _error_hint(error: Exception) -> str:
    message = str(error)
    if isinstance(error, (redis.exceptions.MovedError, redis.exceptions.ClusterCrossSlotError)):
        return "Use a standalone Redis, not a cluster: reads require multi-key transactions."
    if isinstance(error, redis.AuthenticationError) or message.startswith(("NOAUTH", "NOPERM")):
        return "Check the Redis user and password."
    if message.startswith("OOM") or isinstance(error, redis.OutOfMemoryError):
        return "Increase maxmemory or drop old versions: Redis is full."
    if isinstance(error, redis.ReadOnlyError):
        return "Use the primary's address: this server is a read-only replica."
    if message.startswith("MISCONF"):
        return "Check whether the Redis server's disk is full."
    return tls_hint(error) or "Check that Redis is running and reachable at this address."
