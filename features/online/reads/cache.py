# compiled with mypyc
"""A per-replica cache of cells, and of the rows that were finished from them.

It keeps the cells too, so that windows keep sliding while the store is away.
"""

from __future__ import annotations

import threading
import weakref
from collections import OrderedDict
from collections.abc import Mapping
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, final
from zlib import crc32

from mypy_extensions import mypyc_attr

from tondo.features.algebra.rows import ALWAYS
from tondo.features.online.reads.entries import CachedEntity, Loaded, Lookup
from tondo.features.system.interpreter import hide_from_collector, share_gil
from tondo.features.values.keys import KeyReader

if TYPE_CHECKING:
    from tondo.features.online.provenance import Version
    from tondo.features.system.clock import Clock

CacheKey = tuple[int, bytes]
"""A (view index within the plan, entity key) pair."""

ROWS_PER_TURN: Final = 128
"""After this many rows, a large request lets the event loop run."""
_NEGATIVE_TTL_DIVISOR: Final = 10
_JITTER_STEPS: Final = 1_024
_NO_VERSION: Final = (0, -ALWAYS, 0)
_NO_ENTRIES: Final[dict[bytes, CachedEntity]] = {}
_EVICTION_STEP_BYTES: Final = 100_000
DEFAULT_CACHE_BYTES: Final = 400_000_000


@final
class CacheBudget:
    """A memory limit that several caches share.

    The largest cache gives up its oldest entries, so a scan of one service does not evict the
    entities of smaller ones.
    """

    def __init__(self, max_bytes: int = DEFAULT_CACHE_BYTES) -> None:
        self.max_bytes = max_bytes
        self.used_bytes = 0
        self.lock = threading.Lock()
        self.caches: weakref.WeakSet[CellCache] = weakref.WeakSet()

    def make_room(self) -> None:
        """Evicts entries until there is a little free space. The caller must hold ``lock``."""
        caches = list(self.caches)
        self.used_bytes = sum(cache.size for cache in caches)  # some may have been discarded
        step = min(_EVICTION_STEP_BYTES, self.max_bytes // 100)
        while (excess := self.used_bytes - self.max_bytes) > 0:
            max(caches, key=attrgetter("size")).evict(excess + step)


@final
@mypyc_attr(weakrefs=True)
class CellCache:
    """Caches entries by view and key, with a jittered TTL (a tenth of it for absent entities).

    An entry never outlives its origin, so the TTLs of stacked caches do not add up. Beyond the
    ``budget``, the oldest entry is evicted. Expired entries are retained as a fallback for store
    outages. Once a view has a new version, entries from the old version are fresh only for query
    times before the new version's cut. An entry also expires when its receipt says so. That goes
    by real time: if ``now`` is a replayed time, ``real_clock`` must be given.
    """

    def __init__(
        self,
        budget: CacheBudget | None = None,
        *,
        is_used: bool = True,
        real_clock: Clock | None = None,
    ) -> None:
        self.is_used, self._real_clock = is_used, real_clock
        self._budget = budget or CacheBudget()
        self._entries: dict[int, dict[bytes, CachedEntity]] = {}
        self._current_versions: dict[int, tuple[int, int, int]] = {}
        self._lock = self._budget.lock
        self.size = 0
        with self._lock:
            self._budget.caches.add(self)

    def get_fresh(self, key: CacheKey, now: int, q: int) -> CachedEntity | None:
        """Returns the entry if it has not expired and is valid for the query time ``q``."""
        entry = self.any(key)
        number, cut, _ = self._current_versions.get(key[0], _NO_VERSION)
        if entry is not None and _is_fresh(entry, number, cut, now, q, self._real_time(now)):
            return entry
        return None

    def look_up(
        self, views: list[KeyReader], rows: list[Mapping[str, Any]], now: int, q: int
    ) -> tuple[list[Lookup], list[Loaded]]:
        """Returns the entity of each row and view, and the different misses among them."""
        results: list[Lookup] = [None] * (len(rows) * len(views))
        misses, real_time = list[Loaded](), self._real_time(now)
        keys: list[bytes | None] = []
        for index, view in enumerate(views):
            if index == 0 or view is not views[index - 1]:
                keys = _read_keys(view, rows)
            version, cut, _ = self._current_versions.get(index, _NO_VERSION)
            entries = self._entries.get(index, _NO_ENTRIES)
            last_key: bytes | None = None
            result: Lookup = None
            missed: dict[bytes, Loaded] = {}
            for number, key in enumerate(keys):
                if key is None:
                    continue
                if key is not last_key:
                    last_key, entry = key, entries.get(key)
                    if entry is not None and _is_fresh(entry, version, cut, now, q, real_time):
                        result = entry
                    elif (result := missed.get(key)) is None:
                        result = missed[key] = Loaded(index, key)
                        misses.append(result)
                results[number * len(views) + index] = result
        return results, misses

    def _real_time(self, now: int) -> int:
        return now if self._real_clock is None else self._real_clock.now()

    def any(self, key: CacheKey) -> CachedEntity | None:
        """Returns the entry even if it has expired, or None if it is not cached."""
        return self._entries.get(key[0], _NO_ENTRIES).get(key[1])

    def clear(self) -> None:
        """Removes all entries, including expired ones."""
        with self._lock:
            self._entries = {}
            self._grow(-self.size)

    def evict(self, size: int) -> None:
        """Removes the oldest ``size`` bytes. The caller must hold the budget's lock."""
        freed = 0
        while freed < size and (views := [each for each in self._entries.values() if each]):
            entries = min(views, key=_oldest_read)
            freed += entries.pop(next(iter(entries))).size
        self._grow(-freed)

    def _grow(self, size: int) -> None:
        self.size += size
        self._budget.used_bytes += size

    def record_version(self, view: int, version: Version, read_number: int = 0) -> None:
        """Records a view's current version; call it before the view's first ``put``."""
        if read_number >= self._current_versions.get(view, _NO_VERSION)[2]:
            self._current_versions[view] = version.number, version.cut, read_number

    def put(
        self,
        entities: list[Loaded],
        limits: list[tuple[int, int]],
        read_number: int = 0,
    ) -> None:
        """Caches the entries of published views, whose versions must already be recorded.

        ``limits`` has each view's TTL, and the age (µs) at which it is stale. An entry
        expires by then, unless it was already stale when read from the store.
        """
        if not self.is_used:
            return
        budget = self._budget
        with self._lock:
            for entity in entities:
                if (entry := entity.entry) is not None:
                    ttl_us, max_age = limits[entity.view]
                    self._add(entity, entry, ttl_us, max_age, read_number)
            if budget.used_bytes > budget.max_bytes:
                budget.make_room()

    def _add(
        self, entity: Loaded, entry: CachedEntity, ttl_us: int, max_age: int, read_number: int
    ) -> None:
        entity_key = entity.key
        entry.size += len(entity_key)
        if entry.size > self._budget.max_bytes or not entry.coverage.is_published:
            return
        entry.checksum, entry.read_number = crc32(entity_key), read_number
        since, stale_from = entry.fetched, entry.coverage.through + max_age
        expires = since + _jittered(ttl_us, entry.checksum, len(entry.blobs) > 0, 10)
        if entry.origin is not None:
            since, expires = entry.origin.fetched, min(expires, entry.origin.until)
            hide_from_collector(entry.origin)
        entry.expires = stale_from if since < stale_from < expires else expires
        if (entries := self._entries.get(entity.view)) is None:
            entries = self._entries[entity.view] = OrderedDict()  # which finds its oldest quickly
        if (old_entry := entries.get(entity_key)) is not None:
            if old_entry.read_number > read_number:
                return
            del entries[entity_key]  # the new entry goes to the end
            self._grow(-old_entry.size)
        entries[entity_key] = entry
        self._grow(entry.size)


def _read_keys(view: KeyReader, rows: list[Mapping[str, Any]]) -> list[bytes | None]:
    """Consecutive rows with the same entity, such as a ranking's customer, get the same object."""
    keys: list[bytes | None] = []
    last_key = b""
    for number, row in enumerate(rows):
        if number % ROWS_PER_TURN == ROWS_PER_TURN - 1:
            share_gil()
        key = view.read(row)
        if key is not None and key != last_key:
            last_key = key
        keys.append(None if key is None else last_key)
    return keys


def _oldest_read(entries: dict[bytes, CachedEntity]) -> int:
    return entries[next(iter(entries))].read_number


def _is_fresh(
    entry: CachedEntity, version: int, cut: int, now: int, query_time: int, real_time: int
) -> bool:
    if not entry.fetched <= now < entry.expires or query_time <= entry.coverage.floor:
        return False
    if entry.receipt is not None and not entry.receipt.is_current(entry.checksum, real_time):
        return False
    return entry.coverage.version == version or query_time < cut


def jittered_ttl(ttl_us: int, key: bytes, is_known: bool, spread: int = 10) -> int:
    """Returns the TTL for an entity's cells: ``ttl_us``, reduced by up to 1 / ``spread``.

    The jitter depends on the key: entities that were read together expire at different times, but
    all cells of one entity expire together. Absent entities are kept for a tenth as long, because
    they can appear at any time.
    """
    return _jittered(ttl_us, crc32(key), is_known, spread)


def _jittered(ttl_us: int, checksum: int, is_known: bool, spread: int) -> int:
    ttl_us = ttl_us if is_known else ttl_us // _NEGATIVE_TTL_DIVISOR
    return ttl_us - ttl_us * (checksum % _JITTER_STEPS) // (spread * _JITTER_STEPS)
