"""A per-replica cache of decoded cells.

The cache stores partial aggregates rather than final values, so windows keep sliding.
"""

from __future__ import annotations

import threading
from dataclasses import dataclass, field
from zlib import crc32

from tondo.features.algebra.finishing import ValueAndState
from tondo.features.algebra.state import NEVER, OpenCell
from tondo.features.durations import FOREVER
from tondo.features.online.served import NOWHERE, Position
from tondo.features.online.store import CacheOrigin, Version

CacheKey = tuple[int, bytes]
"""A (view index within the plan, entity key) pair."""

_NEGATIVE_TTL_DIVISOR = 10
_JITTER_STEPS = 1_024
_NO_VERSION = (0, NEVER)


@dataclass(frozen=True, slots=True)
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
    """

    cells: tuple[OpenCell, ...]
    position: Position
    newest: int
    through: int
    fetched: int
    origin: CacheOrigin | None = None
    memo: MemoizedValues | None = None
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


class CellCache:
    """Caches entries by view and key, with a jittered TTL (a tenth of it for absent entities).

    An entry never outlives its origin, so the TTLs of stacked caches do not add up. Beyond
    ``capacity``, the oldest entry is evicted. Expired entries are retained as a fallback for store
    outages. Once a view has a new version, entries from the old version are fresh only for query
    times before the new version's cut.
    """

    def __init__(self, ttl_us: int, capacity: int = 50_000) -> None:
        self.is_used = ttl_us > 0
        self._life = ttl_us
        self._capacity = capacity
        self._entries: dict[CacheKey, CachedEntity] = {}
        self._current_versions: dict[int, tuple[int, int]] = {}
        self._lock = threading.Lock()

    def get_fresh(self, key: CacheKey, now: int, q: int) -> CachedEntity | None:
        """Returns the entry if it has not expired and is valid for the query time ``q``."""
        entry = self._entries.get(key)
        if entry is None or not entry.fetched <= now < entry.expires or q <= entry.floor:
            return None
        version_number, cut = self._current_versions.get(key[0], _NO_VERSION)
        return entry if entry.position.version == version_number or q < cut else None

    def any(self, key: CacheKey) -> CachedEntity | None:
        """Returns the entry even if it has expired, or None if it is not cached."""
        return self._entries.get(key)

    def clear(self) -> None:
        """Removes all entries, including expired ones."""
        with self._lock:
            self._entries = {}

    def record_version(self, view: int, version: Version) -> None:
        """Records a view's current version; call it before the view's first ``put``."""
        self._current_versions[view] = version.number, version.cut

    def put(self, key: CacheKey, entry: CachedEntity, stale_from: int = FOREVER) -> None:
        """Caches an entry. The view's current version must already be recorded.

        ``stale_from`` (µs) is when the entry exceeds the service's staleness limit. The entry
        expires by then, unless it was already stale when read from the store.
        """
        if not self.is_used:
            return
        ttl_us = jittered_ttl(self._life, key[1], is_known=bool(entry.cells))
        entry.expires = entry.fetched + ttl_us
        if entry.origin is not None:
            entry.expires = min(entry.expires, entry.origin.until)
        if entry.since < stale_from:
            entry.expires = min(entry.expires, stale_from)
        with self._lock:
            self._entries.pop(key, None)
            if len(self._entries) >= self._capacity:
                del self._entries[next(iter(self._entries))]
            self._entries[key] = entry


def jittered_ttl(ttl_us: int, key: bytes, *, is_known: bool, spread: int = 10) -> int:
    """Returns the TTL for an entity's cells: ``ttl_us``, reduced by up to 1 / ``spread``.

    The jitter depends on the key: entities that were read together expire at different times, but
    all cells of one entity expire together. Absent entities are kept for a tenth as long, because
    they can appear at any time.
    """
    ttl_us = ttl_us if is_known else ttl_us // _NEGATIVE_TTL_DIVISOR
    return ttl_us - ttl_us * (crc32(key) % _JITTER_STEPS) // (spread * _JITTER_STEPS)
