"""A shared read-through cache for online stores."""

from __future__ import annotations

import contextlib
import functools
import struct
import threading
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import astuple, replace
from hashlib import blake2b
from itertools import chain
from typing import Protocol
from zlib import crc32

from tondo.features.durations import SECOND
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online import catalog
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import CacheOrigin, Head, Version
from tondo.features.online.reads.cache import jittered_ttl
from tondo.features.online.reads.invalidation import ChangeFeed
from tondo.features.online.sealing import (
    HEAD_BYTES,
    pack_head,
    seal_cell,
    unpack_head,
    unseal_cell,
)
from tondo.features.online.store import STORE_TIER, EntityKey, OnlineReads
from tondo.features.system import fibers
from tondo.features.system.breaker import Breaker
from tondo.features.system.clock import Clock
from tondo.features.system.deadline import NO_DEADLINE, current_deadline

CacheItem = tuple[bytes, bytes, int]
"""A cache key, its value and its TTL (µs)."""


class CacheTier(Protocol):
    """A key-value cache with TTLs. It may evict items or raise Unavailable at any time."""

    def get(self, names: Sequence[bytes]) -> list[bytes | None]:
        """Returns the value for each key, in order, with None for cache misses."""
        ...

    def put(self, items: Sequence[CacheItem]) -> None:
        """Stores the items, overwriting existing values for the same keys."""
        ...


class MemoryTier(CacheTier):
    """An in-process cache of at most ``capacity`` bytes that evicts the oldest items first."""

    def __init__(self, clock: Clock, capacity: int = 256 * 2**20) -> None:
        self._clock = clock
        self._capacity = capacity
        self._kept: dict[bytes, tuple[bytes, int]] = {}
        self._lock = threading.Lock()
        self.size = 0

    def __len__(self) -> int:
        return len(self._kept)

    def get(self, names: Sequence[bytes]) -> list[bytes | None]:
        now = self._clock.now()
        items = [self._kept.get(name) for name in names]
        return [None if item is None or item[1] <= now else item[0] for item in items]

    def put(self, items: Sequence[CacheItem]) -> None:
        now = self._clock.now()
        with self._lock:
            for name, raw, ttl_us in items:
                self._evict(name)
                self._kept[name] = (raw, now + ttl_us)
                self.size += len(name) + len(raw)
            while self.size > self._capacity:
                self._evict(next(iter(self._kept)))

    def _evict(self, name: bytes) -> None:
        item = self._kept.pop(name, None)
        if item is not None:
            self.size -= len(name) + len(item[0])


_JITTER_DIVISOR = 50  # 2 % TTL jitter: more lowers the hit rate, less causes bursts of expirations

Lookups = Mapping[bytes, tuple[EntityKey, Version]]
"""Maps each cache key to its (view, entity key) and version."""
_FETCH_TIME_STRUCT = struct.Struct("<q")
_LENGTH_STRUCT = struct.Struct("<i")
_ABSENT_LENGTH = _LENGTH_STRUCT.pack(-1)
_CACHE_KEY_BYTES = 20
_STALL_US = SECOND // 20
"""How long a request waits for fresh versions if the cached ones are still usable."""


def shared_cache_ttl(ttl_us: int, key: bytes, *, is_known: bool = True) -> int:
    """Returns the jittered TTL of an entity's cells in shared caches, at most ``ttl_us``."""
    return jittered_ttl(ttl_us, key, is_known=is_known, spread=_JITTER_DIVISOR)


class CachedReads(OnlineReads):
    """A read-through cache that checks ``tier`` first and fetches misses from ``below``.

    A result is valid for ``life_us`` after the store returned it, however many caches it passed
    through. Age is measured in query time, so replays see realistic cache ages. Cache keys include
    the version, so a new version never hits old cells. An unavailable tier is bypassed. A result
    that is not available anywhere is None. With ``changes``, a cached result that may have changed
    is read again, and is marked as outdated if that fails.
    """

    def __init__(
        self,
        backend: OnlineReads,
        tier: CacheTier,
        clock: Clock,
        *,
        name: str,
        life_us: int,
        breaker: Breaker | None = None,
        changes: ChangeFeed | None = None,
    ) -> None:
        self._backend = backend
        self._tier = tier
        self._clock = clock
        self._name = name
        self._life = life_us
        self._changes = changes
        self._breaker = breaker or Breaker(clock)
        self._versions: dict[str, tuple[int, tuple[Version, ...]]] = {}
        self._refresh_times: dict[str, int] = {}
        self._single_flight: SingleFlight[bytes, EntityCells] = SingleFlight()

    def versions(self, view: str) -> tuple[Version, ...]:
        """Returns a view's versions, refreshing them at most once per second.

        If the refresh fails or stalls, cached versions are used for up to the cache TTL, which is
        safe because versions are immutable. Otherwise raises Unavailable.
        """
        now = self._clock.now()
        cached_versions = self._versions.get(view)
        if cached_versions is None:
            return self._refresh_versions(view, now)
        fetched_at, versions = cached_versions
        if 0 <= now - fetched_at < SECOND:
            return versions
        if now - fetched_at >= self._life:
            return self._refresh_versions(view, now)
        with contextlib.suppress(Unavailable, TimeoutError):
            if not fibers.can_wait():
                return self._refresh_versions(view, now)
            if now - self._refresh_times.get(view, now) < _STALL_US:
                refresh = fibers.spawn(self._refresh_versions, view, now)
                return fibers.wait(refresh, _STALL_US / SECOND)
        return versions

    def _refresh_versions(self, view: str, now: int) -> tuple[Version, ...]:
        self._refresh_times.setdefault(view, now)
        try:
            versions = self._backend.versions(view)
        finally:
            self._refresh_times.pop(view, None)
        self._versions[view] = now, versions
        return versions

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[EntityCells | None]:
        versions = self._versions_at({view for view, _ in entities}, at)
        results: dict[EntityKey, EntityCells | None] = {}
        lookups: dict[bytes, tuple[EntityKey, Version]] = {}
        for view, key in entities:
            version = versions.get(view)
            if version is not None:
                lookups[cache_key(version, key)] = (view, key), version
            else:
                results[view, key] = EntityCells() if view in versions else None
        cells_by_cache_key = self._single_flight.get(
            list(lookups), lambda names: self._read_through(names, lookups, at)
        )
        if self._has_version_changed(cells_by_cache_key, lookups):
            with contextlib.suppress(Unavailable):
                return self._backend.read(entities, at)
        results |= {lookups[name][0]: result for name, result in cells_by_cache_key.items()}
        return [results[entity] for entity in entities]

    def _versions_at(self, views: Iterable[str], query_time: int) -> dict[str, Version | None]:
        """Returns the version to read for each view, omitting views whose versions are unknown."""
        versions: dict[str, Version | None] = {}

        def look_up(view: str) -> None:
            with contextlib.suppress(Unavailable):
                versions[view] = catalog.version_at(self.versions(view), query_time)

        fibers.gather(look_up, views)
        return versions

    def _has_version_changed(
        self, results: Mapping[bytes, EntityCells | None], lookups: Lookups
    ) -> bool:
        """Whether any view's version changed during the read, so that it must be retried."""
        has_changed = False
        for name, result in results.items():
            (view, _), version = lookups[name]
            if result is not None and result.version != version:
                self._versions.pop(view, None)
                has_changed = True
        return has_changed

    def _read_through(
        self, names: list[bytes], lookups: Lookups, query_time: int
    ) -> dict[bytes, EntityCells | None]:
        """Reads from the cache, then fetches the misses from the backend and caches them."""
        result: dict[bytes, EntityCells | None] = dict.fromkeys(names)
        result |= self._read_cache(names, lookups, query_time)
        missing_names = [name for name in names if _needs_read(result[name])]
        if missing_names:
            with contextlib.suppress(Unavailable):
                responses = self._backend.read(
                    [lookups[name][0] for name in missing_names], query_time
                )
                for name, cells in zip(missing_names, responses, strict=True):
                    if cells is not None and cells.origin is None:  # directly from the store
                        key = lookups[name][0][1]
                        origin = self._build_origin(STORE_TIER, cells, key, query_time)
                        cells = EntityCells(
                            cells.version, cells.tail, cells.heads, cells.positions, origin
                        )
                    result[name] = cells or result[name]
                self._write_cache(
                    [(result[name], lookups[name][0][1]) for name in missing_names], query_time
                )
        return result

    def _read_cache(
        self, names: list[bytes], lookups: Lookups, query_time: int
    ) -> dict[bytes, EntityCells]:
        try:
            payloads = self._breaker.call(lambda: self._tier.get(names))
        except Unavailable:
            return {}
        results = {}
        for name, raw in zip(names, payloads, strict=True):
            (_, key), version = lookups[name]
            entry = None if raw is None else unpack_result(name, raw, version)
            if entry is not None:
                origin = self._build_origin(self._name, entry[0], key, entry[1])
                if origin.fetched <= query_time < origin.until:
                    results[name] = entry[0]
                    is_current = self._is_current(entry[0], key)
                    entry[0].origin = origin if is_current else replace(origin, is_outdated=True)
        return results

    def _is_current(self, cells: EntityCells, key: bytes) -> bool:
        receipt = self._changes.receipt(cells) if self._changes else None
        return receipt is None or receipt.is_current(crc32(key), self._clock.now())

    def _write_cache(
        self, results: Iterable[tuple[EntityCells | None, bytes]], query_time: int
    ) -> None:
        items: list[CacheItem] = []
        for result, key in results:
            if result is None or result.version is None or result.origin is None:
                continue
            ttl_us = result.origin.until - query_time
            if ttl_us > 0 and not result.origin.is_outdated:
                name = cache_key(result.version, key)
                items.append((name, pack_result(name, result, result.origin.fetched), ttl_us))
        if items:
            with contextlib.suppress(Unavailable):
                self._breaker.call(lambda: self._tier.put(items))

    def _build_origin(
        self, tier: str, result: EntityCells, key: bytes, fetched_at: int
    ) -> CacheOrigin:
        has_cells = result.tail is not None or any(cell is not None for cell in result.heads)
        return CacheOrigin(
            tier, fetched_at, fetched_at + shared_cache_ttl(self._life, key, is_known=has_cells)
        )


def _needs_read(result: EntityCells | None) -> bool:
    return result is None or (result.origin is not None and result.origin.is_outdated)


def cache_key(version: Version, key: bytes) -> bytes:
    """Returns the cache key for an entity in a version: a hash that hides the entity key."""
    return blake2b(key, digest_size=_CACHE_KEY_BYTES, key=_version_digest(version)).digest()


@functools.lru_cache(maxsize=4_096)
def _version_digest(version: Version) -> bytes:
    return blake2b(repr(astuple(version)).encode(), digest_size=32).digest()


def pack_result(name: bytes, result: EntityCells, fetched_at: int) -> bytes:
    """Encodes an entity's cells and their fetch time (µs) for the cache."""
    cells = (b"" if cell is None else cell for cell in (result.tail, *result.heads))
    lengths = (
        _ABSENT_LENGTH if cell is None else _LENGTH_STRUCT.pack(len(cell))
        for cell in (result.tail, *result.heads)
    )
    parts = chain(
        [_FETCH_TIME_STRUCT.pack(fetched_at)], lengths, map(pack_head, result.positions), cells
    )
    return seal_cell(name, b"".join(parts))


def unpack_result(name: bytes, raw: bytes, version: Version) -> tuple[EntityCells, int] | None:
    """Decodes cached cells and their fetch time; returns None if the bytes are damaged."""
    try:
        raw = unseal_cell(name, raw, "a cached cell")
    except DamagedData:
        return None
    (fetched_at,) = _FETCH_TIME_STRUCT.unpack_from(raw)
    count, offset = version.partitions + 1, _FETCH_TIME_STRUCT.size
    lengths = [
        _LENGTH_STRUCT.unpack_from(raw, offset + i * _LENGTH_STRUCT.size)[0] for i in range(count)
    ]
    offset += count * _LENGTH_STRUCT.size
    positions: list[Head] = []
    for _ in range(version.partitions):
        positions.append(unpack_head(raw[offset : offset + HEAD_BYTES]))
        offset += HEAD_BYTES
    cells: list[bytes | None] = []
    for length in lengths:
        cells.append(None if length < 0 else raw[offset : offset + length])
        offset += max(length, 0)
    return EntityCells(version, cells[0], tuple(cells[1:]), tuple(positions)), fetched_at


class SingleFlight[Key: Hashable, Value]:
    """Coalesces concurrent fetches, so that a key that several threads need is fetched once."""

    def __init__(self) -> None:
        self._in_flight: dict[Key, Future[Mapping[Key, Value | None]]] = {}
        self._lock = threading.Lock()

    def get(
        self, keys: Sequence[Key], fetch: Callable[[list[Key]], Mapping[Key, Value | None]]
    ) -> dict[Key, Value | None]:
        """Returns the value for each key, joining any fetch that is already in flight.

        Errors propagate to all waiters. None results do not, because the fetching thread may have
        had a shorter deadline. A waiter fetches the key itself if it receives None or nears its own
        deadline. ``fetch`` must check the cache first to avoid refetching values that just arrived.
        """
        own: Future[Mapping[Key, Value | None]] = Future()  # one for all keys, since it is costly
        with self._lock:
            flights = {key: self._in_flight.setdefault(key, own) for key in keys}
        in_flight = {key: future for key, future in flights.items() if future is not own}
        claims = [key for key in flights if key not in in_flight]
        values = dict(self._fetch_claimed(claims, own, fetch)) if claims else {}
        # Wait only after fetching: two threads may need each other's keys.
        values |= dict.fromkeys(in_flight)
        with contextlib.suppress(TimeoutError):
            for key, future in in_flight.items():
                values[key] = _wait_for_fetch(future)[key]
        unresolved_keys = [key for key in in_flight if values[key] is None]
        return values | dict(fetch(unresolved_keys)) if unresolved_keys else values

    def _fetch_claimed(
        self,
        keys: list[Key],
        future: Future[Mapping[Key, Value | None]],
        fetch: Callable[[list[Key]], Mapping[Key, Value | None]],
    ) -> Mapping[Key, Value | None]:
        try:
            future.set_result(values := fetch(keys))
        except BaseException as error:
            future.set_exception(error)
            raise
        finally:
            with self._lock:
                for key in keys:
                    del self._in_flight[key]
        return values


def _wait_for_fetch[Value](future: Future[Value]) -> Value:
    """Waits for another request's fetch. Raises TimeoutError if the deadline is about to pass."""
    deadline = current_deadline()
    timeout_s = None if deadline is NO_DEADLINE else deadline.left() * 4 // 5 / SECOND
    return fibers.wait_for_thread(future, timeout_s)
