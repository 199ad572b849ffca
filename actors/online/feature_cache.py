"""Actors that form a feature cache shared by all replicas, sharded by entity key.

If an actor dies, its cache is lost, and replicas bypass the actor until Ray has restarted it.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import chain
from typing import Any

import msgpack

from tondo.actors.detached import detached_actor
from tondo.features.errors import FeatureError
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Version
from tondo.features.online.store import EntityKey, OnlineReads
from tondo.features.online.tiers.packing import pack_cells
from tondo.serving.capacity.node_pools import SERVING_NODE_SELECTOR

_CONCURRENCY = 32

OnlineReadsFactory = Callable[[], OnlineReads]
_Run = tuple[int, Sequence[EntityKey]]
"""A query time (UTC µs) and the entities to read."""


class FeatureCache:
    """A read-through feature cache that is initialized on first use."""

    def __init__(self, build: OnlineReadsFactory) -> None:
        self._build = build
        self._reads: OnlineReads | None = None
        self._lock = threading.Lock()
        self._threads = ThreadPoolExecutor(_CONCURRENCY, "tondo:cache")
        self._lookup_count = 0

    def read_many(self, request: bytes) -> bytes | None:
        """Answers a packed list of ``_Run`` with the cells of all entities.

        Returns None if the store has failed, so that each caller gets its own error from it.
        """
        runs = msgpack.unpackb(request, use_list=False)
        self._lookup_count += sum(len(entities) for _, entities in runs)
        try:
            # A replay's requests each have their own time.
            results = (self._threads.map if len(runs) > 1 else map)(self._read, runs)
            return pack_cells([*chain.from_iterable(results)])
        except FeatureError:
            return None

    def versions(self, view: str) -> tuple[Version, ...] | None:
        """Returns a view's online versions, or None if the store has failed."""
        try:
            return self._opened().versions(view)
        except FeatureError:
            return None

    def clear(self) -> None:
        """Discards all cached cells."""
        with self._lock:
            self._reads = None

    def stats(self) -> dict[str, int]:
        """Returns the process ID and the number of entity lookups so far."""
        return {"pid": os.getpid(), "asked": self._lookup_count}

    def _read(self, run: _Run) -> Sequence[EntityCells | None]:
        return self._opened().read(run[1], run[0])

    def _opened(self) -> OnlineReads:
        with self._lock:
            if self._reads is None:
                self._reads = self._build()
            return self._reads


def start_feature_cache(name: str, build: OnlineReadsFactory) -> Any:
    """Starts a cache actor, or returns the existing actor. Ray always restarts it."""
    return detached_actor(
        FeatureCache,
        name,
        max_task_retries=0,
        max_concurrency=_CONCURRENCY,
        scheduling_strategy="SPREAD",
        label_selector=SERVING_NODE_SELECTOR,
        enable_task_events=False,
    ).remote(build)
