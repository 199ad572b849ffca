"""Refreshes cached values early to prevent cache stampedes.

Threads do not wait for each other's reads, so all of them would refetch an expired value at once.
To avoid that, one thread refreshes it early while the others still use the cached value.
"""

from __future__ import annotations

import threading

_MAX_CLAIMS = 10_000


class EarlyRefresh:
    """Selects one reader to refresh each value during the last quarter of its TTL."""

    def __init__(self, ttl_us: int) -> None:
        self._ttl_us = ttl_us
        self._claims: dict[str, int] = {}
        self._lock = threading.Lock()

    def is_due(self, name: str, read_at: int, now: int) -> bool:
        """Whether the caller should refresh a value last read at ``read_at`` (UTC µs)."""
        age = now - read_at
        if not 0 <= age < self._ttl_us:
            return True
        if age < self._ttl_us * 3 // 4:
            return False
        with self._lock:
            if self._claims.get(name) == read_at:
                return False
            if len(self._claims) >= _MAX_CLAIMS:
                self._claims.clear()
            self._claims[name] = read_at
            return True
