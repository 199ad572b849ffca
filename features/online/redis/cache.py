"""A best-effort Redis cache shared by all replicas."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import redis
from redis.cluster import RedisCluster

from tondo.features.online.redis.connection import translate_errors
from tondo.features.online.redis.erasure import keys_with_prefix
from tondo.features.online.tiers.cached import CacheItem, CacheTier
from tondo.features.system.redis_server import is_in_cluster, read_info

_US_PER_MS = 1_000
_BATCH_SIZE = 1_000


class RedisTier(CacheTier):
    """A CacheTier backed by a standalone Redis server or a Redis Cluster.

    Each call takes one round trip per server involved. Keys are namespaced by ``prefix``.
    ``cluster`` creates a cluster client, and is required unless the server is standalone.
    """

    def __init__(
        self,
        client: redis.Redis,
        *,
        prefix: str,
        cluster: Callable[[], RedisCluster] | None = None,
    ) -> None:
        self._client = client
        self._prefix = f"{prefix}:cache:".encode()
        self._connect = cluster
        self._cluster: Any = None
        self._has_failed = False

    def get(self, names: Sequence[bytes]) -> list[bytes | None]:
        values: list[bytes | None] = [None] * len(names)
        with self._track_failures():
            for server, indexes in self._group_by_server(names):
                keys = [self._prefix + names[index] for index in indexes]
                for index, value in zip(indexes, self._read(server, keys), strict=True):
                    values[index] = value
        return values

    def put(self, items: Sequence[CacheItem]) -> None:
        with self._track_failures():
            for server, indexes in self._group_by_server([name for name, _, _ in items]):
                with server.pipeline(transaction=False) as pipe:
                    for name, raw, ttl_us in (items[index] for index in indexes):
                        pipe.set(self._prefix + name, raw, px=max(ttl_us // _US_PER_MS, 1))
                    with suppress(redis.OutOfMemoryError):  # a full cache must not be bypassed
                        pipe.execute()

    def clear(self) -> int:
        """Deletes all cached items and returns their count."""
        with self._track_failures():
            names = [
                name
                for server in self._servers()
                for name in keys_with_prefix(server, self._prefix)
            ]
            for start in range(0, len(names), _BATCH_SIZE):
                batch = names[start : start + _BATCH_SIZE]
                for server, indexes in self._group_by_server(batch):
                    with server.pipeline(transaction=False) as pipe:
                        for index in indexes:
                            pipe.unlink(self._prefix + batch[index])
                        pipe.execute()
            return len(names)

    def may_evict(self) -> bool:
        """Whether the server reports an ``allkeys-*`` eviction policy, as a cache should."""
        with self._track_failures():
            policy = read_info(self._client, "memory").get("maxmemory_policy", "")
            return str(policy).startswith("allkeys")

    def _read(self, server: Any, keys: list[bytes]) -> list[bytes | None]:
        if self._cluster is None:
            return list(server.mget(keys))
        with server.pipeline(transaction=False) as pipe:  # a cluster rejects cross-slot MGET
            for key in keys:
                pipe.get(key)
            return list(pipe.execute())

    def _group_by_server(self, names: Sequence[bytes]) -> list[tuple[Any, Sequence[int]]]:
        """Groups cache keys by server, returning each server with its indexes into ``names``."""
        self._refresh_cluster()
        if self._cluster is None:
            return [(self._client, range(len(names)))]
        groups: dict[str, tuple[Any, list[int]]] = {}  # redis-py 6 cannot hash the nodes themselves
        for index, name in enumerate(names):
            node = self._cluster.get_node_from_key(self._prefix + name)
            groups.setdefault(node.name, (node, []))[1].append(index)
        return [
            (self._cluster.get_redis_connection(node), group) for node, group in groups.values()
        ]

    def _servers(self) -> list[Any]:
        self._refresh_cluster()
        if self._cluster is None:
            return [self._client]
        self._cluster.nodes_manager.initialize()  # no error would reveal a new primary
        return [self._cluster.get_redis_connection(node) for node in self._cluster.get_primaries()]

    def _refresh_cluster(self) -> None:
        """Connects to the cluster, if there is one, and refreshes its slot map after errors."""
        connect = self._connect
        if connect is not None:
            if is_in_cluster(self._client):
                self._cluster = connect()
            self._connect = None
        elif self._has_failed and self._cluster is not None:
            self._cluster.nodes_manager.initialize()
        self._has_failed = False

    @contextmanager
    def _track_failures(self) -> Iterator[None]:
        try:
            with translate_errors("the shared cache"):
                yield
        except Exception:
            self._has_failed = True
            raise
