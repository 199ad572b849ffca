# compiled with mypyc
"""Turns what a store returned for a request's misses into cache entries."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, final

from tondo.features.errors import DamagedData
from tondo.features.online.reads.cache import ROWS_PER_TURN
from tondo.features.online.reads.entries import CachedEntity, Coverage, Receipt
from tondo.features.online.reads.views import ViewReader
from tondo.features.online.store import STORE_TIER
from tondo.features.system.interpreter import share_gil

if TYPE_CHECKING:
    from tondo.features.online.reads.invalidation import ChangeFeed
    from tondo.features.online.reads.skew import SkewCheck
    from tondo.features.online.store import EntityCells

Fetched = dict[Any, CachedEntity]
"""Entries by their ``CacheKey``."""
Mask = Callable[[int, bytes, CachedEntity], CachedEntity | None]
"""Takes a view's index, a key and its entry, and returns what may be served of it."""


@final
class Fetch:
    """One request to the store, which began at ``asked_at`` (UTC µs).

    Attributes:
        wanted: The view id and the entity key of each different miss.
        entries: What the store returned, except for damaged cells.
        outdated: What a shared cache returned only because the store is unavailable.
    """

    def __init__(self, views: list[ViewReader], misses: list[Any], asked_at: int) -> None:
        self._views: Final = views
        self._asked_at: Final = asked_at
        self.wanted: dict[Any, tuple[str, bytes]] = {}
        for miss in misses:
            key: tuple[int, bytes] = miss
            self.wanted[miss] = views[key[0]].id, key[1]
        self.entries: Final[Fetched] = {}
        self.outdated: Final[Fetched] = {}

    def decode(
        self,
        results: Sequence[EntityCells | None],
        now: int,
        skew: SkewCheck | None,
        mask: Mask | None,
        changes: ChangeFeed | None,
    ) -> list[tuple[int, Any]]:
        """Takes the result for each of ``wanted``. Returns the views' versions, by their index."""
        versions: list[tuple[int, Any]] = []
        last: Coverage | None = None
        receipt: Receipt | None = None
        for number, miss in enumerate(self.wanted):
            if number % ROWS_PER_TURN == ROWS_PER_TURN - 1:
                share_gil()
            if (result := results[number]) is None:
                continue
            key: tuple[int, bytes] = miss
            try:
                entry = self._views[key[0]].decode(result, now)
                if skew is not None:
                    entry.young_events = skew.young_events(key[0], result, entry)
                    for until, _ in entry.young_events:
                        entry.skewed_until = max(entry.skewed_until, until)
            except DamagedData:
                continue
            if entry.coverage is not last or entry.origin is not None:
                versions.append((key[0], result.version))
                receipt = None if changes is None else self._receipt(changes, result)
                last = entry.coverage if entry.origin is None else None
            if mask is not None:
                if (masked := mask(key[0], key[1], entry)) is None:
                    continue
                entry = masked
            entry.receipt = receipt
            is_outdated = entry.origin is not None and entry.origin.is_outdated
            (self.outdated if is_outdated else self.entries)[miss] = entry
        return versions

    def _receipt(self, changes: ChangeFeed, cells: EntityCells) -> Receipt | None:
        """The read may have joined an earlier one, or have been served by a shared cache."""
        time: int | None = self._asked_at
        if (origin := cells.origin) is not None:
            time = min(self._asked_at, origin.fetched) if origin.tier == STORE_TIER else None
        receipt: Receipt | None = changes.receipt(cells, time)
        return receipt
