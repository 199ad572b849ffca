"""Redis client setup and error translation."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

import redis
from redis.backoff import NoBackoff
from redis.cluster import RedisCluster
from redis.retry import Retry

from tondo.features.errors import BadInput, Unavailable
from tondo.features.system.files import read_password
from tondo.features.system.redis_server import (
    PERMISSION_HINT,
    RECONNECT_ERRORS,
    is_unknown_command,
    tls_hint,
)

Address = tuple[str, int]

_DISCOVERY_PARAMETERS = ("sentinel", "fallbacks")
_REDIS_PORT, _SENTINEL_PORT = 6379, 26379


@dataclass(frozen=True, slots=True)
class RedisOptions:
    """Connection settings for Redis.

    ``url`` starts with ``redis://``, ``rediss://`` (TLS) or ``unix://``. The password is read from
    ``password_file``. ``deadline_s`` is the timeout per response, in seconds.

    With ``?sentinel=NAME``, the URL is that of a Sentinel that monitors the primary NAME.
    ``fallbacks=HOST:PORT,HOST:PORT`` lists more Sentinels or cluster nodes to ask.
    """

    url: str = field(repr=False)  # it may contain a password
    deadline_s: float = 2.0
    password_file: str = ""

    @property
    def sentinel_name(self) -> str:
        """The name under which the Sentinels know the primary, or "" without Sentinel."""
        return self._parameters().get("sentinel", "")

    def addresses(self) -> list[Address]:
        """Returns the URL's address and its fallbacks. Raises ValueError for an invalid port."""
        fallbacks = self._parameters().get("fallbacks", "").split(",")
        urls = map(urlsplit, [self.url, *(f"//{address.strip()}" for address in fallbacks)])
        default_port = _SENTINEL_PORT if self.sentinel_name else _REDIS_PORT
        return [(url.hostname, url.port or default_port) for url in urls if url.hostname]

    def for_server(self, address: Address) -> RedisOptions:
        """Returns the options for one server, with the same credentials and TLS settings."""
        url, (host, port) = urlsplit(self.client_url()), address
        credentials, separator, _ = url.netloc.rpartition("@")
        host = f"[{host}]" if ":" in host else host
        url = url._replace(netloc=f"{credentials}{separator}{host}:{port}")
        return replace(self, url=url.geturl())

    def client_url(self) -> str:
        """Returns the URL without the parameters that redis-py does not know."""
        parameters = {k: v for k, v in self._parameters().items() if k not in _DISCOVERY_PARAMETERS}
        return f"{self.url.partition('?')[0]}?{urlencode(parameters)}".removesuffix("?")

    def _parameters(self) -> dict[str, str]:
        return dict(parse_qsl(urlsplit(self.url).query))


class RedisClient(redis.Redis):
    """A client that retains its options, for connecting to other nodes and from other processes."""

    options: RedisOptions

    def __repr__(self) -> str:
        return f"RedisClient({self.options.addresses()})"  # older redis-py prints the password


def connect(options: RedisOptions) -> RedisClient:
    """Creates a thread-safe client that connects lazily.

    It reconnects once if the connection was lost or leads to a former primary. Commands that time
    out are not retried. Raises BadInput for an invalid URL.
    """
    retry = Retry(NoBackoff(), 1, supported_errors=RECONNECT_ERRORS)
    try:
        options.addresses()
        client = RedisClient.from_url(
            options.client_url(), retry=retry, **_connection_kwargs(options)
        )
    except ValueError as error:
        detail = "" if "@" in options.url else f": {error}"  # it may quote part of a password
        raise BadInput(
            f"invalid Redis URL{detail}", "Use a URL such as redis://HOST:6379/0."
        ) from None
    assert isinstance(client, RedisClient)
    client.options = options
    return client


def connect_cluster(options: RedisOptions) -> RedisCluster:
    """Connects to a Redis Cluster, discovering its nodes from one server. Retries are disabled."""
    return RedisCluster.from_url(
        options.client_url(), retry=Retry(NoBackoff(), 0), **_connection_kwargs(options)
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
        return "Try again. If this server has only just joined a Redis Cluster, restart Tondo."
    if isinstance(error, redis.exceptions.ClusterDownError):
        return "Wait for the failover to finish, or start the missing nodes of the Redis Cluster."
    if isinstance(error, redis.ResponseError) and is_unknown_command(error):
        return "Add ?sentinel=NAME to the URL of a Sentinel, and omit it for other servers."
    if "No such master" in message:
        return "Set ?sentinel= in the URL to the name after `sentinel monitor` in sentinel.conf."
    if isinstance(error, redis.exceptions.NoPermissionError):
        return PERMISSION_HINT
    if isinstance(error, redis.AuthenticationError):
        return "Check the Redis user and password."
    if message.startswith("OOM") or isinstance(error, redis.OutOfMemoryError):
        return "Increase maxmemory: Redis is full. It needs room for three versions of each view."
    if isinstance(error, redis.ReadOnlyError):
        return "Use the primary's address: this server is a read-only replica."
    if message.startswith("MISCONF"):
        return "Check whether the Redis server's disk is full."
    return tls_hint(error) or "Check that Redis is running and reachable at this address."
