"""Routes a log's commands to a standalone Redis server or to the right Redis Cluster node.

A transaction, or an append followed by WAIT, must run on one node, so commands go directly to the
key's node and are retried if the key has moved. This bypasses redis-py's failover, so the slot map
must be refreshed here after every kind of failure.
"""

from __future__ import annotations

import functools
import logging
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from redis import Redis, exceptions
from redis.backoff import NoBackoff
from redis.cluster import RedisCluster
from redis.retry import Retry

from tondo.features.errors import Conflict
from tondo.features.system.redis_server import (
    RECONNECT_ERRORS,
    is_in_cluster,
    read_config,
    read_info,
)

_RETRYABLE_ERRORS = (
    exceptions.AskError,  # also MovedError
    exceptions.ClusterDownError,
    exceptions.ConnectionError,
    exceptions.RedisClusterException,
    exceptions.TimeoutError,  # a crashed host does not close its connections
    exceptions.TryAgainError,
)
_RETRY_DELAY_S = 0.05
_log = logging.getLogger("tondo.redis")
_REQUIRED_CONFIG = {"appendonly": "yes", "appendfsync": "always"}
_EVICTION_SETTING = "maxmemory-policy"


class RedisServers:
    """Routes commands to the server that owns a key. Errors from redis-py propagate.

    Commands may be retried, so they must be safe to repeat. Each attempt times out within
    ``timeout_s``.
    """

    def __init__(self, url: str, timeout_s: float, password: str | None) -> None:
        options: dict[str, Any] = {
            "socket_timeout": timeout_s / 2,
            "socket_connect_timeout": timeout_s / 2,
            "decode_responses": False,
        }
        if password is not None:
            options["password"] = password
        self._retry_timeout_s = timeout_s / 2
        retry = Retry(NoBackoff(), 1)
        retry.update_supported_errors(RECONNECT_ERRORS)
        self.any: Any = Redis.from_url(url, retry=retry, **options)
        is_cluster = is_in_cluster(self.any)
        self._cluster: Any = RedisCluster.from_url(url, **options) if is_cluster else None
        self._is_slot_map_stale = False

    def at[T](self, key: str, work: Callable[[Any], T]) -> T:
        """Calls ``work`` with the server that owns the key, and returns the result."""
        if self._cluster is None:
            return work(self.any)
        if self._is_slot_map_stale:
            # If some slots have no server, the old map may still be right for this key.
            with suppress(exceptions.RedisError, exceptions.RedisClusterException):
                self._refresh_slot_map()
        deadline = time.monotonic() + self._retry_timeout_s
        while True:
            try:
                return work(
                    self._cluster.get_redis_connection(self._cluster.get_node_from_key(key))
                )
            except exceptions.AuthenticationError:
                raise
            except _RETRYABLE_ERRORS:
                if time.monotonic() > deadline:
                    self._is_slot_map_stale = True  # this call has no time left to refresh it
                    raise
            with suppress(exceptions.RedisError, exceptions.RedisClusterException):
                self._cluster.exists(key)  # a single command makes the client look for the key
            threading.Event().wait(_RETRY_DELAY_S)

    def all(self) -> list[Any]:
        """Returns a client for every primary server."""
        if self._cluster is None:
            return [self.any]
        self._refresh_slot_map()  # a former primary would answer without an error
        return [self._cluster.get_redis_connection(node) for node in self._cluster.get_primaries()]

    def close(self) -> None:
        """Closes all connections. They are reopened on next use."""
        self.any.close()
        if self._cluster is not None:
            self._cluster.disconnect_connection_pools()

    def _refresh_slot_map(self) -> None:
        self._is_slot_map_stale = False
        self._cluster.nodes_manager.initialize()


def check_durable(server: Any, url: str) -> None:
    """Raises Conflict if Redis acknowledges writes before fsync or may evict keys.

    Managed servers often hide their configuration. Settings that cannot be verified are logged
    once, with their required values.
    """
    settings = _fetch_config(server)
    missing_settings = [
        f"{name} {value}"
        for name, value in _REQUIRED_CONFIG.items()
        if settings.get(name, value) != value
    ]
    if settings.get(_EVICTION_SETTING, "").startswith("allkeys"):
        missing_settings.append(f"{_EVICTION_SETTING} noeviction")
    if missing_settings:
        raise Conflict(
            f"this Redis may lose acknowledged events: it lacks {', '.join(missing_settings)}",
            "Apply these settings, or set stream.redis_must_fsync to false to rely on replicas.",
        )
    unverified_settings = [
        f"{name} {value}" for name, value in _REQUIRED_CONFIG.items() if name not in settings
    ]
    if _EVICTION_SETTING not in settings:
        unverified_settings.append(f"{_EVICTION_SETTING} noeviction")
    if unverified_settings:
        _warn_unverified(url.rpartition("@")[2], ", ".join(unverified_settings))


def _fetch_config(server: Any) -> dict[str, str]:
    """Returns the durability settings that the server exposes."""
    info, settings = read_info(server, "default"), {}
    if "aof_enabled" in info:
        settings["appendonly"] = "yes" if info["aof_enabled"] else "no"
    if "maxmemory_policy" in info:
        settings[_EVICTION_SETTING] = str(info["maxmemory_policy"])
    for name in (*_REQUIRED_CONFIG, _EVICTION_SETTING):  # Redis 6 takes one name at a time
        settings |= read_config(server, name)
    return settings


@functools.cache
def _warn_unverified(server: str, settings: str) -> None:
    _log.warning(
        "cannot read the configuration of Redis at %s: make sure that it has %s. Otherwise it "
        "may lose acknowledged events.",
        server,
        settings,
    )
