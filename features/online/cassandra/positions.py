"""Cassandra storage for head positions.

A position is written after its cells and read before them, so cells can be newer than the position
but never older. This makes positions safe to cache. Each cell also stores the position at which it
was written.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence

from tondo.features.online.cassandra.cells import StoredPosition, pack_position, unpack_position
from tondo.features.online.cassandra.connection import Database, Statement
from tondo.features.online.cassandra.early_refresh import EarlyRefresh
from tondo.features.online.provenance import Head
from tondo.features.system.clock import Clock

_READ_POSITION = Statement("SELECT position FROM {keyspace}.positions WHERE part = ?")
_WRITE_POSITION = Statement(
    "INSERT INTO {keyspace}.positions (part, position) VALUES (?, ?) USING TIMESTAMP ?"
)
_DELETE_POSITION = Statement("DELETE FROM {keyspace}.positions USING TIMESTAMP ? WHERE part = ?")

_DELETE_TIMESTAMP = (1 << 63) - 1  # names of parts are never reused, so nothing is written after it
_MAX_CACHE_SIZE = 10_000
NO_POSITION = StoredPosition(Head())


class Positions:
    """Reads, caches and writes a store's head positions."""

    def __init__(self, database: Database, clock: Clock, ttl_us: int) -> None:
        self._database = database
        self._clock = clock
        self._early_refresh = EarlyRefresh(ttl_us)
        self._cache: dict[str, tuple[int, StoredPosition]] = {}
        self._lock = threading.Lock()

    def seen(self, view: str, parts: Sequence[str]) -> list[StoredPosition]:
        """Returns the cached positions of a view's heads, refreshing any that are stale."""
        now = self._clock.now()
        stale_parts = [part for part in parts if self._needs_refresh(part, now)]
        # On first use, query every data center: one that just recovered may be behind.
        data_centers = (
            ()
            if self._cache.keys() >= set(stale_parts)
            else self._database.data_centres.read_order()
        )
        refreshed_positions = (
            dict(zip(stale_parts, self._fetch(view, stale_parts, data_centers), strict=True))
            if stale_parts
            else {}
        )
        return [
            refreshed_positions.get(part) or self._cache.get(part, (0, NO_POSITION))[1]
            for part in parts
        ]

    def now(self, view: str, part: str) -> StoredPosition:
        """Reads a head's latest position from the writable data centers, bypassing the cache."""
        return self._fetch(view, [part], self._database.data_centres.write_order())[0]

    def write(self, part: str, position: StoredPosition) -> None:
        """Writes a head's position. Has no effect if a later position is already stored."""
        self._database.write(_WRITE_POSITION, [(part, pack_position(position), position.timestamp)])
        self._update_cache(part, position, self._clock.now())

    def remove(self, part: str) -> None:
        """Removes a head's position permanently."""
        self._database.write(_DELETE_POSITION, [(_DELETE_TIMESTAMP, part)])
        self._cache.pop(part, None)

    def _fetch(
        self, view: str, parts: list[str], names: Sequence[str] = ()
    ) -> list[StoredPosition]:
        """Reads positions from the given data centers, or by default the first to respond."""
        now = self._clock.now()
        if len(self._cache) > _MAX_CACHE_SIZE:  # most entries belong to dropped versions
            self._cache.clear()
        values = [(part,) for part in parts]
        if names:
            results = list(self._database.each(names, _READ_POSITION, values).values())
        else:
            results = [self._database.execute_many(_READ_POSITION, values)]
        latest_positions: dict[str, StoredPosition] = {}
        for result in results:
            for part, rows in zip(parts, result, strict=True):
                position = unpack_position(rows[0][0], view) if rows else NO_POSITION
                latest_positions[part] = self._update_cache(part, position, now)
        return [latest_positions[part] for part in parts]

    def _update_cache(self, part: str, position: StoredPosition, now: int) -> StoredPosition:
        with self._lock:
            cached_position = self._cache.get(part, (0, NO_POSITION))[1]
            if position.order < cached_position.order:
                position = cached_position
            self._cache[part] = now, position
            return position

    def _needs_refresh(self, part: str, now: int) -> bool:
        entry = self._cache.get(part)
        return entry is None or self._early_refresh.is_due(part, entry[0], now)
