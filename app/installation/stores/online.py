"""Opens the stores that serving and streams use."""

from __future__ import annotations

import functools
import shutil
import threading
from typing import TYPE_CHECKING

from tondo.app.installation.disks import is_shared
from tondo.app.installation.stores.installation import Installation
from tondo.features.durations import MILLISECOND, SECOND
from tondo.features.online.backends import ONLINE_STORES
from tondo.features.stream.backends import pin_log_backend

if TYPE_CHECKING:
    from tondo.features.online.placement.locator import Placement
    from tondo.features.online.placement.store import PlacedStore
    from tondo.features.online.reads.invalidation import ChangeFeed
    from tondo.features.online.redis import RedisTier
    from tondo.features.online.store import OnlineReads, OnlineStore
    from tondo.features.stream.log import EventLog
    from tondo.features.stream.snapshots import CheckpointSnapshots

_BREAKER_FAILURE_THRESHOLD = 3
"""The number of consecutive online store failures that opens the circuit breaker."""
_BREAKER_GRACE_US = 20 * MILLISECOND
"""The time that failing calls may consume before the circuit breaker opens."""
_COPY_INTERVAL_S = 300


class OnlineStores(Installation):
    """The online stores with their caches, the event logs, and the snapshots of both."""

    __slots__ = ()

    @property
    def has_online_store(self) -> bool:
        """Whether online features may exist. Unlike ``online()``, this never creates a store."""
        return bool(self.settings.online.servers) or self.home.online.exists()

    def online(self) -> PlacedStore:
        """Opens the online store, which routes each view to one of the configured stores."""
        from tondo.features.online.placement.store import PlacedStore

        # Even a single store is wrapped, because it may contain redirects for views that moved.
        stores = {name: self.online_backend(name) for name in self.settings.online.stores}
        return PlacedStore(stores, self._placement())

    def _placement(self) -> Placement:
        from tondo.features.online.placement.locator import Placement

        return Placement(self.settings.online.store, self.settings.online.store_by_view)

    def online_backend(self, name: str) -> OnlineStore:
        """Opens a single store, for health checks. Use ``online()`` to access views."""
        return ONLINE_STORES[name].open(self.settings.online, self.home.online, self.clock)

    def outage_store(self) -> OnlineStore | None:
        """Opens the outage snapshot store, or returns None if the online store is embedded."""
        from tondo.features.online.lmdb import LmdbStore

        return LmdbStore(self.home.outage) if self.settings.online.servers else None

    def outage_reads(self) -> OnlineReads | None:
        """Returns a reader for outage snapshots, using a local copy if they are remote."""
        is_local = not (self.home.copied.exists() or is_shared(self.home.outage))
        if not self.settings.online.servers or is_local:
            return self.outage_store()
        from tondo.features.online.lmdb import CopiedStore

        has_object_storage = bool(self.settings.storage.url)
        local_copy = CopiedStore(
            self._object_storage(self.home.outage) if has_object_storage else self.home.outage
        )
        local_copy.follow(_COPY_INTERVAL_S)
        return local_copy

    def upload_outage_snapshots(self) -> None:
        """Uploads the outage snapshots to object storage, if configured, for other nodes."""
        if not self.settings.storage.url:
            return
        from tondo.features.online.lmdb import share

        storage = self._object_storage(self.home.outage)
        if self.home.outage.exists():
            share(self.home.outage, storage)
        else:
            storage.clear()

    def change_feed(self, store: OnlineReads) -> ChangeFeed:
        """Returns what invalidates the caches in front of a store. It is not yet polling."""
        from tondo.features.online.reads.invalidation import ChangeFeed

        return ChangeFeed(store, self.clock, int(self.settings.stream.flush_s * SECOND))

    def cached_reads(self, store: OnlineReads, changes: ChangeFeed) -> OnlineReads:
        """Wraps an online store reader in the configured shared cache tiers."""
        from tondo.features.online.tiers.batched import BatchedTier
        from tondo.features.online.tiers.cached import CachedReads

        settings, reader = self.settings.online, store
        if settings.cache_actors:
            from tondo.actors.online.cache_pool import CachePool
            from tondo.app.installation.actor_names import cache_actor_names

            names, deadline_s = cache_actor_names(settings.cache_actors), 2 * settings.deadline_s
            reader = CachePool(names, store, self.clock, deadline_s=deadline_s)
        tier = self.shared_cache()
        if tier is not None:
            ttl_us = int(settings.shared_cache_s * SECOND)
            reader = CachedReads(
                reader, BatchedTier(tier), self.clock, name="L2", life_us=ttl_us, changes=changes
            )
        return reader

    def shared_cache(self) -> RedisTier | None:
        """Returns the Redis cache shared by all replicas, or None if it is not configured."""
        settings = self.settings.online
        if not settings.cache_redis_url:
            return None
        from tondo.features.online.redis import RedisOptions, RedisTier, connect, connect_cluster

        password_file = settings.cache_redis_password_file
        options = RedisOptions(settings.cache_redis_url, settings.cache_deadline_s, password_file)
        connect_to_cluster = functools.partial(connect_cluster, options)
        return RedisTier(connect(options), prefix=settings.redis_prefix, cluster=connect_to_cluster)

    def cache_actor_reads(self) -> OnlineReads:
        """Returns an online store reader with an in-memory cache, for feature cache actors."""
        from tondo.features.online.tiers.cached import CachedReads, MemoryTier

        ttl_us = int(self.settings.online.shared_cache_s * SECOND)
        tier = MemoryTier(self.clock)
        changes = self.change_feed(store := self.store_reads())
        changes.follow(threading.Event())
        return CachedReads(
            store, tier, self.clock, name="cache actor", life_us=ttl_us, changes=changes
        )

    def store_reads(self) -> OnlineReads:
        """Returns an online store reader; each server gets timeouts and its own circuit breaker."""
        from tondo.features.online.placement.reads import PlacedReads

        stores = {name: self._backend_reads(name) for name in self.settings.online.stores}
        return PlacedReads(stores, self._placement())

    def _backend_reads(self, name: str) -> OnlineReads:
        from tondo.features.online.tiers.batched import BatchedReads
        from tondo.features.online.tiers.breaker import MAX_WAIT_US, DeadlineReads, GuardedReads
        from tondo.features.system.breaker import Breaker

        settings, backend = self.settings.online, ONLINE_STORES[name]
        if backend.server is None:
            return self.online_backend(name)
        slow_threshold_us = int(settings.deadline_s * SECOND) // 4
        breaker = Breaker(
            self.clock,
            failures=_BREAKER_FAILURE_THRESHOLD,
            slow_us=slow_threshold_us,
            patience_us=_BREAKER_GRACE_US,
            probes=2,
        )
        clients = []
        if backend.enforces_deadline:  # a second client, which times out before a request must
            timeout_s = min(settings.deadline_s, MAX_WAIT_US / SECOND)
            hurried = settings.model_copy(update={"deadline_s": timeout_s})
            clients.append((MAX_WAIT_US, backend.open(hurried, self.home.online, self.clock)))
        return BatchedReads(
            GuardedReads(DeadlineReads(self.online_backend(name), clients), breaker)
        )

    def event_log(self, stream: str, partitions: int) -> EventLog:
        """Opens a stream's event log. The caller must close it if it has a ``close`` method.

        Raises Conflict if the stream's existing log has a different partition count or backend.
        """
        settings = self.settings.stream
        self.home.make()
        pin_log_backend(self.home.log / stream, settings)
        return settings.backend.open(settings, stream, partitions, self.clock, self.home.log)

    def snapshots(self, stream: str, partition: int) -> CheckpointSnapshots:
        """Opens the checkpoint snapshot store for a stream partition."""
        from tondo.features.stream.snapshots import CheckpointSnapshots
        from tondo.training.artifacts import LocalArtifacts

        folder = self.home.snapshots / stream / str(partition)
        local_store = CheckpointSnapshots(folder, LocalArtifacts(folder))
        if not self.settings.storage.url:
            return local_store
        from tondo.features.stream.snapshots import ObjectMarkerStore
        from tondo.training.stored import StoredArtifacts

        files, marker_storage = (
            self._remote_folders(folder / "files"),
            self._object_storage(folder / "marks"),
        )
        remote_store = CheckpointSnapshots(
            folder, StoredArtifacts(files), ObjectMarkerStore(marker_storage)
        )
        if folder.exists():  # local snapshots that predate object storage
            remote_store.copy_latest_from(local_store)
            shutil.rmtree(folder, ignore_errors=True)  # another process may be doing the same
        return remote_store
