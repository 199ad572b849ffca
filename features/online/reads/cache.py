"""A per-replica cache of cells, and of the rows that were finished from them.

It keeps the cells too, so that windows keep sliding while the store is away.
"""

from __future__ import annotations

import threading
import weakref
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from operator import attrgetter
from typing import Any
from zlib import crc32

from tondo.features.algebra.compiled import Slots
from tondo.features.algebra.finishing import FinishedRow
from tondo.features.algebra.state import NEVER, OpenCell
from tondo.features.compiled import native
from tondo.features.online.reads.invalidation import Receipt
from tondo.features.online.served import NOWHERE, Position
from tondo.features.online.store import CacheOrigin, Version
from tondo.features.system.clock import Clock
from tondo.features.values.keys import key_bytes

CacheKey = tuple[int, bytes]
"""A (view index within the plan, entity key) pair."""

_NEGATIVE_TTL_DIVISOR = 10
_JITTER_STEPS = 1_024
_NO_VERSION = (0, NEVER, 0)
_EVICTION_STEP_BYTES = 100_000
DEFAULT_CACHE_BYTES = 400_000_000


@dataclass(slots=True)
class CachedEntity:
    """An entity's cells for one view. All timestamps are in µs.

    Attributes:
        blobs: The packed tail and heads that exist, with the aggregations ``slots``.
        floor: The exclusive lower bound on query times that the cells can serve.
        through: The watermark. The cells include every event available before it.
        origin: The shared cache that supplied the entry, if any.
        size: The estimated memory use in bytes, including the row.
        opened: The decoded cells, if every request needs them.
        row: The values most recently computed from the cells. It is replaced, never modified.
        read_number: Orders reads by their start, since they can finish in any order.
        partials: What a request is added to: the query times for which it is valid, the partial
            aggregates, the newest event's columns, and the recent events.
        receipt: Tells whether the cells have changed. None if the store is not watched.
        young_events: Until when events may be younger than a lag, and the outputs they affect.
    """

    blobs: tuple[bytes, ...]
    slots: Slots
    position: Position = NOWHERE
    newest: int = NEVER
    floor: int = NEVER
    through: int = NEVER
    fetched: int = 0
    origin: CacheOrigin | None = None
    size: int = 0
    opened: tuple[OpenCell, ...] = ()
    row: FinishedRow | None = None
    read_number: int = 0
    partials: tuple[int, int, list[Any], Mapping[str, Any], Any] | None = None
    expires: int = 0
    receipt: Receipt | None = None
    young_events: Sequence[tuple[int, int]] = ()

    @property
    def cells(self) -> tuple[OpenCell, ...]:
        """The cells, ready for Python to read. Raises DamagedData."""
        return self.opened or tuple([OpenCell(self.slots, blob) for blob in self.blobs])

    @property
    def since(self) -> int:
        """When the cells were originally read from the store."""
        return self.fetched if self.origin is None else self.origin.fetched

    @property
    def is_published(self) -> bool:
        """Whether the view has a published version."""
        return self.position is not NOWHERE


Lookup = CachedEntity | CacheKey | None
"""A fresh entry, the key of an entity that must be fetched, or None for a null key."""
KeyColumns = tuple[str, ...] | bytes
"""The columns of a view's key, or the one key of a view without any."""


_ENTRY_TYPES = (CachedEntity, OpenCell, Position, CacheOrigin, Receipt)


class CacheBudget:
    """A memory limit that several caches share.

    The largest cache gives up its oldest entries, so a scan of one service does not evict the
    entities of smaller ones.
    """

    def __init__(self, max_bytes: int = DEFAULT_CACHE_BYTES) -> None:
        self.max_bytes = max_bytes
        self.used_bytes = 0
        self.lock = threading.Lock()
        self.caches = weakref.WeakSet[CellCache]()

    def make_room(self) -> None:
        """Evicts entries until there is a little free space. The caller must hold ``lock``."""
        caches = list(self.caches)
        self.used_bytes = sum(cache.size for cache in caches)  # some may have been discarded
        step = min(_EVICTION_STEP_BYTES, self.max_bytes // 100)
        while (excess := self.used_bytes - self.max_bytes) > 0:
            max(caches, key=attrgetter("size")).evict(excess + step)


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
        self._entries: OrderedDict[CacheKey, CachedEntity] = OrderedDict()
        self._current_versions: dict[int, tuple[int, int, int]] = {}
        self._lock = self._budget.lock
        self.size = 0
        with self._lock:
            self._budget.caches.add(self)

    def get_fresh(self, key: CacheKey, now: int, q: int) -> CachedEntity | None:
        """Returns the entry if it has not expired and is valid for the query time ``q``."""
        entry = self._entries.get(key)
        if entry is None or not entry.fetched <= now < entry.expires or q <= entry.floor:
            return None
        real_time = now if self._real_clock is None else self._real_clock.now()
        if entry.receipt is not None and not entry.receipt.is_current(key[1], real_time):
            return None
        version_number, cut, _ = self._current_versions.get(key[0], _NO_VERSION)
        return entry if entry.position.version == version_number or q < cut else None

    def look_up(
        self, views: tuple[KeyColumns, ...], rows: list[Mapping[str, Any]], now: int, q: int
    ) -> tuple[list[Lookup], list[CacheKey], int]:
        """Returns the result for each row and view, the misses among them, and the hit count."""
        if native is not None:
            times = (now, q) if self._real_clock is None else (now, q, self._real_clock.now())
            return native.look_up(self._entries, self._current_versions, views, rows, *times)  # type: ignore[no-any-return]
        results: list[Lookup] = []
        for row, (index, columns) in product(rows, enumerate(views)):
            key = columns if isinstance(columns, bytes) else key_bytes([row[n] for n in columns])
            results.append(
                None if key is None else self.get_fresh((index, key), now, q) or (index, key)
            )
        misses = [each for each in results if isinstance(each, tuple)]
        return results, misses, len(results) - len(misses) - results.count(None)

    def any(self, key: CacheKey) -> CachedEntity | None:
        """Returns the entry even if it has expired, or None if it is not cached."""
        return self._entries.get(key)

    def clear(self) -> None:
        """Removes all entries, including expired ones."""
        with self._lock:
            self._entries = OrderedDict()
            self._grow(-self.size)

    def evict(self, size: int) -> None:
        """Removes the oldest ``size`` bytes. The caller must hold the budget's lock."""
        freed = 0
        while freed < size and self._entries:
            freed += self._entries.popitem(last=False)[1].size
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
        entries: dict[CacheKey, CachedEntity],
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
            if native is None:
                growth = self._add(entries, limits, read_number)
            else:
                growth = native.add_entries(
                    self._entries,
                    entries,
                    limits,
                    read_number,
                    budget.max_bytes,
                    NOWHERE,
                    _ENTRY_TYPES,
                )
            self._grow(growth)
            if budget.used_bytes > budget.max_bytes:
                budget.make_room()

    def _add(
        self, entries: dict[CacheKey, CachedEntity], limits: list[tuple[int, int]], read_number: int
    ) -> int:
        """Returns the bytes by which the cache grew. csrc/caching.h does the same."""
        cached, growth = self._entries, 0
        for key, entry in entries.items():
            entry.size += len(key[1])
            if entry.size > self._budget.max_bytes or entry.position is NOWHERE:
                continue
            ttl_us, max_age = limits[key[0]]
            since, stale_from = entry.fetched, entry.through + max_age
            expires = since + jittered_ttl(ttl_us, key[1], entry.blobs != ())
            if entry.origin is not None:
                since, expires = entry.origin.fetched, min(expires, entry.origin.until)
            entry.expires = stale_from if since < stale_from < expires else expires
            entry.read_number = read_number
            if (old_entry := cached.setdefault(key, entry)) is not entry:
                if old_entry.read_number > read_number:
                    continue
                cached[key], growth = entry, growth - old_entry.size
                cached.move_to_end(key)
            growth += entry.size
        return growth


def jittered_ttl(ttl_us: int, key: bytes, is_known: bool, spread: int = 10) -> int:
    """Returns the TTL for an entity's cells: ``ttl_us``, reduced by up to 1 / ``spread``.

    The jitter depends on the key: entities that were read together expire at different times, but
    all cells of one entity expire together. Absent entities are kept for a tenth as long, because
    they can appear at any time.
    """
    ttl_us = ttl_us if is_known else ttl_us // _NEGATIVE_TTL_DIVISOR
    return ttl_us - ttl_us * (crc32(key) % _JITTER_STEPS) // (spread * _JITTER_STEPS)
