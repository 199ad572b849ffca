"""The Redis online store, which adapts to a single server, Sentinel or a Redis Cluster."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

import redis

from tondo.features.online.catalog import TailFile, VersionEntry
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.loading.tail_parts import PartWriter, SupportsTailParts, TailPart
from tondo.features.online.provenance import Head, Version
from tondo.features.online.redis.cluster.nodes import is_cluster
from tondo.features.online.redis.cluster.store import ClusterStore
from tondo.features.online.redis.connection import (
    RedisClient,
    RedisOptions,
    connect,
    translate_errors,
)
from tondo.features.online.redis.replication import ConnectedReplication, Replication
from tondo.features.online.redis.sentinel import SentinelReplication, Sentinels
from tondo.features.online.redis.single_server import SingleServerStore
from tondo.features.online.redis.versions import BATCH_LIMITS, BatchLimits
from tondo.features.online.scanning import ScannableStore
from tondo.features.online.store import Cell, EntityKey, OnlineStore, TailSummary


class RedisStore(OnlineStore, ScannableStore, SupportsTailParts):
    """An OnlineStore backed by a Redis server, a primary behind Sentinel, or a Redis Cluster.

    ``client`` is a URL (see ``RedisOptions``) or the result of ``connect``. Any other redis-py
    client is treated as a single server. The store connects on first use.

    Unfinished tails expire after a day; published data never does. Raises DamagedData for corrupt
    or lost cells.
    """

    def __init__(
        self,
        client: redis.Redis | str,
        *,
        prefix: str = "tondo",
        portion: BatchLimits = BATCH_LIMITS,
    ) -> None:
        self._client = connect(RedisOptions(client)) if isinstance(client, str) else client
        self._prefix, self._limits = prefix, portion
        options = self._client.options if isinstance(self._client, RedisClient) else None
        self._options = options
        self._sentinels = Sentinels(options) if options and options.sentinel_name else None
        self._opened: tuple[redis.Redis, SingleServerStore | ClusterStore] | None = None
        self._written_offsets: dict[str, int] = {}

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells]:
        return self._backend().read(entities, at) if entities else []

    def versions(self, view: str) -> tuple[Version, ...]:
        return self._backend().versions(view)

    def views(self) -> tuple[str, ...]:
        return self._backend().views()

    def entry(self, version: Version) -> VersionEntry:
        return self._backend().entry(version)

    def scan_layer(self, version: Version, layer: TailFile) -> Iterator[Cell]:
        return self._backend().scan_layer(version, layer)

    def scan_head_keys(self, version: Version) -> Iterator[bytes]:
        return self._backend().scan_head_keys(version)

    def head_positions(self, version: Version) -> tuple[Head, ...]:
        return self._backend().head_positions(version)

    def write_tail(self, version: Version, cells: Iterable[Cell]) -> int:
        return self._backend().write_tail(version, cells)

    def accepts_parts(self, view: str) -> bool:
        return self._options is not None

    def write_tail_parts(
        self, version: Version, write_parts: Callable[[PartWriter], Sequence[TailPart]]
    ) -> int:
        return self._backend().write_tail_parts(version, write_parts)

    def update_tail(self, version: Version, base: Version, cells: Iterable[Cell]) -> None:
        self._backend().update_tail(version, base, cells)

    def tail_summary(self, version: Version) -> TailSummary | None:
        return self._backend().tail_summary(version)

    def write_head(
        self, version: Version, partition: int, cells: Iterable[Cell], head: Head
    ) -> None:
        self._backend().write_head(version, partition, cells, head)

    def publish(self, version: Version, summary: TailSummary | None = None) -> None:
        self._backend().publish(version, summary)

    def drop(self, version: Version) -> None:
        self._backend().drop(version)

    def erase(self, view: str, keys: Collection[bytes]) -> int:
        return self._backend().erase(view, keys)

    def remains(self) -> tuple[str, ...]:
        return self._backend().remains()

    def _backend(self) -> SingleServerStore | ClusterStore:
        """Returns the store for one whole operation, which must not switch primaries midway."""
        opened = self._opened
        if opened is None or self._sentinels is not None:
            with translate_errors("the online store"):
                client = self._sentinels.primary() if self._sentinels else self._client
                if opened is None or opened[0] is not client:
                    opened = self._opened = client, self._open(client)
        return opened[1]

    def _open(self, client: redis.Redis) -> SingleServerStore | ClusterStore:
        replication: Replication = ConnectedReplication(client, self._prefix)
        if isinstance(client, RedisClient):
            if self._sentinels is not None:
                replication = SentinelReplication(self._sentinels, client, self._prefix)
            elif is_cluster(client, self._prefix):
                return ClusterStore(client.options, self._prefix, self._limits)
        return SingleServerStore(
            client, self._prefix, self._limits, self._written_offsets, replication
        )
