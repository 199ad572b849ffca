"""Actors that form a feature cache shared by all replicas, sharded by entity key.

If an actor dies, its cache is lost, and replicas bypass the actor until Ray has restarted it.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import Any
from zlib import crc32

import ray

from tondo.actors.detached import NAMESPACE, detached_actor
from tondo.features.durations import SECOND
from tondo.features.errors import FeatureError, Unavailable
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.store import EntityKey, OnlineReads, Version
from tondo.features.system import fibers
from tondo.features.system.breaker import Breaker
from tondo.features.system.clock import Clock
from tondo.features.system.deadline import NO_DEADLINE, current_deadline
from tondo.serving.capacity.node_pools import SERVING_NODE_SELECTOR

_CONCURRENCY = 32
_MAX_TIMEOUT_S = 0.4
"""The maximum timeout for a cache call, after which the store is read directly."""
_LOOKUP_THREAD = ThreadPoolExecutor(1, "tondo:find-cache")

OnlineReadsFactory = Callable[[], OnlineReads]


class FeatureCache:
    """A read-through feature cache that is initialized on first use."""

    def __init__(self, build: OnlineReadsFactory) -> None:
        self._build = build
        self._reads: OnlineReads | None = None
        self._lock = threading.Lock()
        self._lookup_count = 0

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[EntityCells | None]:
        """Returns the cells for each (view, key) pair, in request order."""
        self._lookup_count += len(entities)
        return self._opened().read(entities, at)

    def versions(self, view: str) -> tuple[Version, ...]:
        """Returns a view's online versions."""
        return self._opened().versions(view)

    def clear(self) -> None:
        """Discards all cached cells."""
        with self._lock:
            self._reads = None

    def stats(self) -> dict[str, int]:
        """Returns the process ID and the number of entity lookups so far."""
        return {"pid": os.getpid(), "asked": self._lookup_count}

    def _opened(self) -> OnlineReads:
        with self._lock:
            if self._reads is None:
                self._reads = self._build()
            return self._reads


class Shard:
    """A replica's connection to one cache actor, protected by a circuit breaker."""

    def __init__(self, name: str, clock: Clock, deadline_s: float) -> None:
        self._name = name
        self._deadline_s = deadline_s
        self._breaker = Breaker(clock)
        self._actor: Any = None

    def ask(self, method: str, *arguments: Any) -> Any:
        """Calls the actor and returns its result, or the error that the store raised.

        Raises Unavailable on timeout, or immediately while the circuit breaker is open.
        """
        return self._breaker.call(lambda: self._call(method, *arguments))

    def _call(self, method: str, *arguments: Any) -> Any:
        try:
            if self._actor is None:
                lookup = _LOOKUP_THREAD.submit(_get_actor, self._name)
                self._actor = fibers.wait_for_thread(lookup, self._timeout_s())
            result_ref = getattr(self._actor, method).remote(*arguments)
            return fibers.wait_for_thread(result_ref.future(), self._timeout_s())
        except Exception as error:
            cause = getattr(error, "cause", None)
            if isinstance(cause, FeatureError):
                return cause
            self._actor = None
            raise Unavailable(
                f"{self._name} is not responding: {type(error).__name__}", "Check tondo status."
            ) from error

    def _timeout_s(self) -> float:
        """Returns the actor call timeout, reserving half the deadline for a fallback read."""
        deadline = current_deadline()
        if deadline is NO_DEADLINE:
            return self._deadline_s
        return min(self._deadline_s, _MAX_TIMEOUT_S, deadline.left() / SECOND / 2)


class CachePool(OnlineReads):
    """Reads through the named cache actors, falling back to ``around`` if one is down.

    All views of an entity belong to one actor, which reads them with one statement. Actors are
    called in parallel.
    """

    def __init__(
        self, names: Sequence[str], fallback: OnlineReads, clock: Clock, *, deadline_s: float
    ) -> None:
        self._shards = [Shard(name, clock, deadline_s) for name in names]
        self._fallback = fallback
        self._threads = ThreadPoolExecutor(len(names), thread_name_prefix="cache")

    def versions(self, view: str) -> tuple[Version, ...]:
        versions: tuple[Version, ...] = self._call_with_fallback(
            self._shard_index(view.encode()), "versions", view
        )
        return versions

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[EntityCells | None]:
        keys_by_shard: dict[int, list[EntityKey]] = {}
        for view, key in dict.fromkeys(entities):
            keys_by_shard.setdefault(self._shard_index(key), []).append((view, key))

        def read_shard(index: int) -> Sequence[EntityCells | None]:
            cells: Sequence[EntityCells | None] = self._call_with_fallback(
                index, "read", keys_by_shard[index], at
            )
            return cells

        results: Iterable[Sequence[EntityCells | None]]
        if len(keys_by_shard) <= 1:
            results = map(read_shard, keys_by_shard)
        elif fibers.can_wait():
            results = fibers.gather(read_shard, keys_by_shard)
        else:
            # The threads need the request's deadline, which is in the context.
            calls = [self._threads.submit(copy_context().run, read_shard, i) for i in keys_by_shard]
            results = map(fibers.wait_for_thread, calls)
        cells: dict[EntityKey, EntityCells | None] = {}
        for keys, shard_cells in zip(keys_by_shard.values(), results, strict=True):
            cells |= zip(keys, shard_cells, strict=True)
        return [cells[entity] for entity in entities]

    def _shard_index(self, key: bytes) -> int:
        """Returns the index of the shard that owns a key."""
        return crc32(key) * len(self._shards) >> 32

    def _call_with_fallback(self, index: int, method: str, *arguments: Any) -> Any:
        try:
            result = self._shards[index].ask(method, *arguments)
        except Unavailable:
            return getattr(self._fallback, method)(*arguments)
        if isinstance(result, FeatureError):
            raise result
        return result


def _get_actor(name: str) -> Any:
    # ray.get_actor would start a new cluster if Ray is not initialized.
    if not ray.is_initialized():
        raise Unavailable(f"{name} is not running", "Start the platform with tondo up.")
    return ray.get_actor(name, namespace=NAMESPACE)


def start_feature_cache(name: str, build: OnlineReadsFactory) -> Any:
    """Starts a cache actor, or returns the existing actor. Ray always restarts it."""
    return detached_actor(
        FeatureCache,
        name,
        max_task_retries=0,
        max_concurrency=_CONCURRENCY,
        scheduling_strategy="SPREAD",
        label_selector=SERVING_NODE_SELECTOR,
    ).remote(build)
