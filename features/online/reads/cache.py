"""A per-replica cache of decoded cells.

The cache stores partial aggregates rather than final values, so windows keep sliding.
"""

from __future__ import annotations

import threading
import weakref
from collections import OrderedDict
from collections.abc import Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any
from zlib import crc32

from tondo.features.algebra.finishing import ValueAndState
from tondo.features.algebra.state import NEVER, OpenCell
from tondo.features.algebra.values import Value
from tondo.features.compiled import native
from tondo.features.durations import FOREVER
from tondo.features.online.served import NOWHERE, Position
from tondo.features.online.store import CacheOrigin, Version

CacheKey = tuple[int, bytes]
"""A (view index within the plan, entity key) pair."""

_NEGATIVE_TTL_DIVISOR = 10
_JITTER_STEPS = 1_024
_NO_VERSION = (0, NEVER, 0)
_EVICTION_STEP_BYTES = 100_000
DEFAULT_CACHE_BYTES = 400_000_000


@dataclass(slots=True)  # never modified, but a frozen one takes three times as long to create
class MemoizedValues:
    """Memoized feature values, valid for query times in [``begins``, ``ends``), in µs.

    ``parts`` contains one list of values per window, and ``starts`` the corresponding window
    starts. The last part contains the unwindowed values, which are valid in [``since``, ``until``).
    """

    starts: list[int]
    parts: list[list[ValueAndState]]
    since: int
    until: int
    begins: int
    ends: int
    values: list[ValueAndState]


@dataclass(slots=True)
class CachedEntity:
    """An entity's decoded cells for one view. All timestamps are in µs.

    Attributes:
        through: The watermark. The cells include every event available before it.
        origin: The shared cache that supplied the entry, if any.
        memo: The values most recently computed from the cells.
        floor: The exclusive lower bound on query times that the cells can serve.
        since: When the cells were originally read from the store.
        size: The estimated memory use in bytes, including the memo.
        read_number: Orders reads by their start, since they can finish in any order.
        partials: What a request is added to: the query times for which it is valid, the partial
            aggregates, and the newest event's columns.
        layout: The layout of the cells, if their version records one.
    """

    cells: tuple[OpenCell, ...]
    position: Position
    newest: int
    through: int
    fetched: int
    origin: CacheOrigin | None = None
    memo: MemoizedValues | None = None
    size: int = 0
    read_number: int = 0
    partials: tuple[int, int, list[Any], Mapping[str, Any]] | None = None
    layout: str = ""
    floor: int = field(init=False)
    since: int = field(init=False)
    expires: int = field(init=False, default=0)

    def __post_init__(self) -> None:
        self.floor = max(self.newest, self.position.cut - 1)
        self.since = self.fetched if self.origin is None else self.origin.fetched

    @property
    def is_published(self) -> bool:
        """Whether the view has a published version."""
        return self.position is not NOWHERE


_ENTRY_TYPES = (CachedEntity, MemoizedValues, OpenCell, Value, Position, CacheOrigin)


def hide_from_collector(part: CachedEntity | MemoizedValues) -> None:
    """Excludes cached data from cyclic garbage collection. Reference counting still frees it.

    A full cache has millions of objects and no cycles. Scanning them would stop the replica for
    most of a second.
    """
    if native is not None:
        native.untrack(part, _ENTRY_TYPES)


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
    times before the new version's cut.
    """

    def __init__(self, ttl_us: int, budget: CacheBudget | None = None) -> None:
        self.is_used = ttl_us > 0
        self._life = ttl_us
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
        version_number, cut, _ = self._current_versions.get(key[0], _NO_VERSION)
        return entry if entry.position.version == version_number or q < cut else None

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
        key: CacheKey,
        entry: CachedEntity,
        stale_from: int = FOREVER,
        max_ttl_us: int = FOREVER,
    ) -> None:
        """Caches an entry. The view's current version must already be recorded.

        ``stale_from`` (µs) is when the entry exceeds the service's staleness limit. The entry
        expires by then, unless it was already stale when read from the store. ``max_ttl_us``
        shortens the cache's TTL for this entry.
        """
        entry.size += len(key[1])
        if not self.is_used or entry.size > self._budget.max_bytes:
            return
        ttl_us = jittered_ttl(min(self._life, max_ttl_us), key[1], is_known=bool(entry.cells))
        entry.expires = entry.fetched + ttl_us
        if entry.origin is not None:
            entry.expires = min(entry.expires, entry.origin.until)
        if entry.since < stale_from:
            entry.expires = min(entry.expires, stale_from)
        hide_from_collector(entry)
        with self._lock:
            old_entry = self._entries.get(key)
            if old_entry is not None:
                if old_entry.read_number > entry.read_number:
                    return
                self._entries.move_to_end(key)
            self._entries[key] = entry
            self._grow(entry.size - (old_entry.size if old_entry else 0))
            if self._budget.used_bytes > self._budget.max_bytes:
                self._budget.make_room()


def jittered_ttl(ttl_us: int, key: bytes, *, is_known: bool, spread: int = 10) -> int:
    """Returns the TTL for an entity's cells: ``ttl_us``, reduced by up to 1 / ``spread``.

    The jitter depends on the key: entities that were read together expire at different times, but
    all cells of one entity expire together. Absent entities are kept for a tenth as long, because
    they can appear at any time.
    """
    ttl_us = ttl_us if is_known else ttl_us // _NEGATIVE_TTL_DIVISOR
    return ttl_us - ttl_us * (crc32(key) % _JITTER_STEPS) // (spread * _JITTER_STEPS)
