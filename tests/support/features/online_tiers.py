"""A cache tier for tests."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.features.errors import Unavailable
from tondo.features.online.tiers.cached import CacheItem, MemoryTier
from tondo.features.testing import ManualClock


class Tier(MemoryTier):
    """Can be silent; counts what it is asked."""

    def __init__(self, clock: ManualClock) -> None:
        super().__init__(clock)
        self.silent, self.asked = False, 0

    def get(self, names: Sequence[bytes]) -> list[bytes | None]:
        """As memory does, if it does."""
        self.asked += 1
        if self.silent:
            raise Unavailable("the cache does not answer")
        return super().get(names)

    def put(self, items: Sequence[CacheItem]) -> None:
        """As memory does, if it does."""
        if self.silent:
            raise Unavailable("the cache does not answer")
        super().put(items)
