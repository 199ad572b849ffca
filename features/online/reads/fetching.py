# compiled with mypyc
"""Turns what a store returned for a request's misses into cache entries."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, final

from tondo.features.errors import DamagedData
from tondo.features.online.reads.cache import ROWS_PER_TURN
from tondo.features.online.reads.entries import TIER_STORE, CachedEntity, Coverage, Loaded, Receipt
from tondo.features.online.reads.views import ViewReader
from tondo.features.online.store import STORE_TIER
from tondo.features.system.interpreter import share_gil

if TYPE_CHECKING:
    from tondo.features.online.entity_cells import EntityCells
    from tondo.features.online.reads.invalidation import ChangeFeed
    from tondo.features.online.reads.skew import SkewCheck

Mask = Callable[[int, bytes, CachedEntity], CachedEntity | None]
"""Takes a view's index, a key and its entry, and returns what may be served of it."""


@final
class Fetch:
    """One request to the store for some ``misses``, which began at ``asked_at`` (UTC µs)."""

    def __init__(self, views: list[ViewReader], misses: list[Loaded], asked_at: int) -> None:
        self._views: Final = views
        self._misses: Final = misses
        self._asked_at: Final = asked_at

    def keys(self) -> list[Any]:
        """Returns the view id and the entity key of each miss."""
        return [(self._views[miss.view].id, miss.key) for miss in self._misses]

    def decode(
        self,
        results: Sequence[EntityCells | None],
        now: int,
        skew: SkewCheck | None,
        mask: Mask | None,
        changes: ChangeFeed | None,
    ) -> list[tuple[int, Any]]:
        """Gives each miss its entry, unless that is damaged. Returns the versions by view index."""
        versions: list[tuple[int, Any]] = []
        last: Coverage | None = None
        receipt: Receipt | None = None
        for number, miss in enumerate(self._misses):
            if number % ROWS_PER_TURN == ROWS_PER_TURN - 1:
                share_gil()
            if (result := results[number]) is None:
                continue
            try:
                entry = self._views[miss.view].decode(result, now)
                if skew is not None:
                    entry.young_events = skew.young_events(miss.view, result, entry)
                    for until, _ in entry.young_events:
                        entry.skewed_until = max(entry.skewed_until, until)
            except DamagedData:
                continue
            if entry.coverage is not last or entry.origin is not None:
                versions.append((miss.view, result.version))
                receipt = None if changes is None else self._receipt(changes, result)
                last = entry.coverage if entry.origin is None else None
            if mask is not None:
                if (masked := mask(miss.view, miss.key, entry)) is None:
                    continue
                entry = masked
            entry.receipt = receipt
            if entry.origin is not None and entry.origin.is_outdated:
                miss.outdated = entry
            else:
                miss.entry, miss.tier = entry, TIER_STORE
        return versions

    def _receipt(self, changes: ChangeFeed, cells: EntityCells) -> Receipt | None:
        """The read may have joined an earlier one, or have been served by a shared cache."""
        time: int | None = self._asked_at
        if (origin := cells.origin) is not None:
            time = min(self._asked_at, origin.fetched) if origin.tier == STORE_TIER else None
        receipt: Receipt | None = changes.receipt(cells, time)
        return receipt
