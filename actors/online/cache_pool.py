"""How a replica reads through the feature cache actors.

A call to an actor costs far more than an entity in it. So the reads of concurrent requests go to
each actor in one call, as bytes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import chain
from typing import Any
from zlib import crc32

import msgpack
import ray

from tondo.actors.detached import NAMESPACE
from tondo.features.durations import MILLISECOND, SECOND
from tondo.features.errors import Unavailable
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Version
from tondo.features.online.store import EntityKey, OnlineReads
from tondo.features.online.tiers.batched import Read, RoundTrips
from tondo.features.online.tiers.packing import unpack_cells
from tondo.features.system.breaker import Breaker
from tondo.features.system.clock import Clock
from tondo.features.system.deadline import NO_DEADLINE, Deadline, current_deadline

_MAX_WAIT_US = 400 * MILLISECOND
"""How long a request waits for the actors before it reads the store itself."""
_MAX_TIME_SPREAD = 10 * MILLISECOND
"""Reads that are this close share the earliest one's query time, by which cells are aged."""
_MAX_THREADS = 64
_LOOKUP_THREAD = ThreadPoolExecutor(1, "tondo:find-cache")

Cells = list[EntityCells | None]


class CachePool(OnlineReads):
    """Reads through the named cache actors, and from ``fallback`` what they cannot provide.

    All views of an entity belong to one actor, which reads them with one statement.
    """

    def __init__(
        self, names: Sequence[str], fallback: OnlineReads, clock: Clock, *, deadline_s: float
    ) -> None:
        self._shards = [_Shard(name, clock, deadline_s) for name in names]
        self._fallback = fallback
        threads = ThreadPoolExecutor(_MAX_THREADS, "tondo:cache-pool")
        self._reads = RoundTrips(self._read_all, threads, _wait_us)
        self._version_lists = RoundTrips(self._list_versions, threads, _wait_us)

    def versions(self, view: str) -> tuple[Version, ...]:
        with suppress(Unavailable):
            if (versions := self._version_lists.call(view, 1)) is not None:
                return versions
        return self._fallback.versions(view)

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[EntityCells | None]:
        try:
            results = self._reads.call(Read(entities, at), len(entities))
        except Unavailable:
            return self._fallback.read(entities, at)
        if missing := [index for index, cells in enumerate(results) if cells is None]:
            try:
                direct = self._fallback.read([entities[index] for index in missing], at)
            except Unavailable:
                if len(missing) == len(results):
                    raise
            else:
                for index, cells in zip(missing, direct, strict=True):
                    results[index] = cells
        return results

    def _list_versions(self, views: list[str]) -> list[tuple[Version, ...] | None]:
        calls = {view: self._owner(view.encode()).send("versions", view) for view in {*views}}
        versions = {view: wait() for view, wait in calls.items()}
        return [versions[view] for view in views]

    def _read_all(self, reads: list[Read]) -> list[Cells]:
        times = _shared_times([read.at for read in reads])
        wanted: dict[_Shard, dict[int, dict[EntityKey, None]]] = {}
        for read, time in zip(reads, times, strict=True):
            for entity in read.entities:
                wanted.setdefault(self._owner(entity[1]), {}).setdefault(time, {})[entity] = None
        calls = []
        for shard, by_time in wanted.items():
            runs = [(time, [*entities]) for time, entities in by_time.items()]
            calls.append((runs, shard.send("read_many", msgpack.packb(runs))))
        found: dict[tuple[int, EntityKey], EntityCells | None] = {}
        for runs, wait in calls:
            if (packed := wait()) is not None:
                keys = chain.from_iterable([(time, each) for each in run] for time, run in runs)
                found.update(zip(keys, unpack_cells(packed), strict=True))
        return [
            [found.get((time, entity)) for entity in read.entities]
            for read, time in zip(reads, times, strict=True)
        ]

    def _owner(self, key: bytes) -> _Shard:
        return self._shards[crc32(key) * len(self._shards) >> 32]


class _Shard:
    """The connection to one cache actor, behind a circuit breaker."""

    def __init__(self, name: str, clock: Clock, deadline_s: float) -> None:
        self._name = name
        self._deadline_s = deadline_s
        self._breaker = Breaker(clock)
        self._actor: Any = None

    def send(self, method: str, argument: object) -> Callable[[], Any]:
        """Starts a call. Returns a function that waits for its result, which is None on failure."""
        actor = None if self._breaker.is_open else self._actor
        sent = actor and getattr(actor, method).remote(argument)

        def wait() -> Any:
            with suppress(Unavailable):
                return self._breaker.call(lambda: self._finish(method, argument, sent))
            return None

        return wait

    def _finish(self, method: str, argument: object, sent: Any) -> Any:
        timeout_s = self._deadline_s
        if (deadline := current_deadline()) is not NO_DEADLINE:
            timeout_s = min(timeout_s, _wait_us(deadline) / SECOND)
        try:
            if sent is None:
                # In a thread, because a lookup has no timeout while Ray's head is down.
                actor = self._actor or _LOOKUP_THREAD.submit(_find, self._name).result(timeout_s)
                self._actor, sent = actor, getattr(actor, method).remote(argument)
            return ray.get(sent, timeout=timeout_s)
        except Exception as error:
            self._actor = None
            raise Unavailable(
                f"{self._name} is not responding: {type(error).__name__}", "Check tondo status."
            ) from error


def _shared_times(times: Sequence[int]) -> list[int]:
    """Replaces times that hardly differ with the earliest, so that their misses share a request."""
    shared, start = {}, min(times)
    for time in sorted(times):
        start = shared[time] = time if time - start > _MAX_TIME_SPREAD else start
    return [shared[time] for time in times]


def _wait_us(deadline: Deadline) -> int:
    """Returns how long to wait for the actors, leaving half the time for the store."""
    return min(_MAX_WAIT_US, deadline.left() // 2)


def _find(name: str) -> Any:
    # ray.get_actor would start a new cluster if Ray is not initialized.
    if not ray.is_initialized():
        raise Unavailable(f"{name} is not running", "Start the platform with tondo up.")
    return ray.get_actor(name, namespace=NAMESPACE)
