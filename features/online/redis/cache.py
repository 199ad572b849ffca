"""A cache in Redis that all replicas share. It may lose anything at any time."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import redis
from redis.cluster import RedisCluster

from tondo.features.online.redis.connection import answers
from tondo.features.online.redis.erasure import keys_below
from tondo.features.online.tiers.cached import CacheTier, Item
from tondo.features.system.redis_server import is_in_cluster

_MILLISECOND = 1_000
_AT_ONCE = 1_000


class RedisTier(CacheTier):
    """Implements CacheTier on one Redis, or on the Redis Cluster that it belongs to.

    Each call is one round trip to each server that has some of the items. All keys have a prefix.
    ``cluster`` connects to the whole cluster; without it, the server must be alone.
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
        with self._answers():
            for server, places in self._shares(names):
                keys = [self._prefix + names[place] for place in places]
                for place, value in zip(places, self._read(server, keys), strict=True):
                    values[place] = value
        return values

    def put(self, items: Sequence[Item]) -> None:
        with self._answers():
            for server, places in self._shares([name for name, _, _ in items]):
                with server.pipeline(transaction=False) as pipe:
                    for name, raw, life in (items[place] for place in places):
                        pipe.set(self._prefix + name, raw, px=max(life // _MILLISECOND, 1))
                    pipe.execute()

    def clear(self) -> int:
        """Removes all items and returns how many there were."""
        with self._answers():
            names = [
                name for server in self._servers() for name in keys_below(server, self._prefix)
            ]
            for start in range(0, len(names), _AT_ONCE):
                some = names[start : start + _AT_ONCE]
                for server, places in self._shares(some):
                    with server.pipeline(transaction=False) as pipe:
                        for place in places:
                            pipe.unlink(self._prefix + some[place])
                        pipe.execute()
            return len(names)

    def may_evict(self) -> bool:
        """Whether the server drops keys of any kind when it is full, as a cache should."""
        with self._answers():
            memory: Any = self._client.info("memory")
            return str(memory["maxmemory_policy"]).startswith("allkeys")

    def _read(self, server: Any, keys: list[bytes]) -> list[bytes | None]:
        if self._cluster is None:
            return list(server.mget(keys))
        with server.pipeline(transaction=False) as pipe:  # a cluster refuses keys of several slots
            for key in keys:
                pipe.get(key)
            return list(pipe.execute())

    def _shares(self, names: Sequence[bytes]) -> list[tuple[Any, Sequence[int]]]:
        """Each server that has some of the names, with their places."""
        self._find_servers()
        if self._cluster is None:
            return [(self._client, range(len(names)))]
        shares: dict[Any, list[int]] = defaultdict(list)
        for place, name in enumerate(names):
            shares[self._cluster.get_node_from_key(self._prefix + name)].append(place)
        return [(self._cluster.get_redis_connection(node), each) for node, each in shares.items()]

    def _servers(self) -> list[Any]:
        self._find_servers()
        if self._cluster is None:
            return [self._client]
        self._cluster.nodes_manager.initialize()  # no error would reveal a new primary
        return [self._cluster.get_redis_connection(node) for node in self._cluster.get_primaries()]

    def _find_servers(self) -> None:
        """Connects to the cluster, if there is one, and asks it again who has what after errors."""
        connect = self._connect
        if connect is not None:
            if is_in_cluster(self._client):
                self._cluster = connect()
            self._connect = None
        elif self._has_failed and self._cluster is not None:
            self._cluster.nodes_manager.initialize()
        self._has_failed = False

    @contextmanager
    def _answers(self) -> Iterator[None]:
        try:
            with answers("the shared cache"):
                yield
        except Exception:
            self._has_failed = True
            raise
