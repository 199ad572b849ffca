# compiled with mypyc
"""Finds the cells of a request's entities: in the cache, in the store, or else in a fallback."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, final

from tondo.features.algebra.rows import ALWAYS
from tondo.features.errors import Unavailable
from tondo.features.online.reads.cache import CacheBudget, CellCache
from tondo.features.online.reads.derived import Row
from tondo.features.online.reads.entries import (
    TIER_CACHE,
    TIER_STORE,
    CachedEntity,
    Loaded,
    Lookup,
)
from tondo.features.online.reads.fetching import Fetch
from tondo.features.online.reads.outage import OutageFallback
from tondo.features.online.reads.views import ViewReader
from tondo.features.online.scanning import read_undamaged

if TYPE_CHECKING:
    from collections import Counter

    from tondo.features.definitions.plan import ServicePlan
    from tondo.features.online.entity_cells import EntityCells
    from tondo.features.online.reads.erasure_mask import ErasureMask
    from tondo.features.online.reads.invalidation import ChangeFeed
    from tondo.features.online.reads.outage import AgeLimits
    from tondo.features.online.reads.skew import SkewCheck
    from tondo.features.online.store import EntityKey, OnlineReads
    from tondo.features.system.clock import Clock


@final
class EntityLoader:
    """Loads the entities of a plan's ``views``. ``FeatureReader`` describes the options.

    ``mask`` is replaced whenever the cache is cleared, so that a read under way can notice it.
    """

    def __init__(
        self,
        plan: ServicePlan,
        views: list[ViewReader],
        store: OnlineReads,
        *,
        cache_us: int,
        clock: Clock,
        limits: AgeLimits,
        tiers: Counter[str],
        snapshot: OnlineReads | None,
        budget: CacheBudget | None,
        changes: ChangeFeed | None,
        skew: SkewCheck | None,
    ) -> None:
        self._views: Final = views
        readers = {tuple(view.key.names): view.key for view in views}  # keys are encoded once
        self._keys: Final = [readers[tuple(view.key.names)] for view in views]
        self._key_names: Final = [view.view.event_key_columns for view in plan.views]
        self._has_shared_views: Final = len({view.id for view in views}) < len(views)
        self._store: Final = store
        self._clock: Final = clock
        self._is_replay: Final[bool] = plan.clock == "replay"
        self._tier_counts: Final = tiers
        self._skew: Final = skew
        self._changes: Final = changes if cache_us > 0 else None
        real_clock = clock if self._is_replay and changes else None
        self.cache: Final = CellCache(budget, is_used=cache_us > 0, real_clock=real_clock)
        self._cache_limits: Final[list[tuple[int, int]]] = [
            (cache_us, min(limit, ALWAYS)) for limit in limits.late
        ]
        self._fallback: Final = OutageFallback(views, limits, snapshot, self._apply_mask)
        self._read_numbers: Final = itertools.count(1)
        self.mask: ErasureMask = {}
        if self._changes is not None:
            for view in views:
                self._changes.expect(view.id)  # so that even the first entries can be kept

    def clear(self, mask: ErasureMask) -> None:
        """Forgets all cached cells, and masks those that are read from now on."""
        self.mask = dict(mask)
        self.cache.clear()

    def look_up(self, rows: list[Row], now: int, query_time: int) -> tuple[list[Lookup], set[int]]:
        """Returns what is cached for each row and view, and the numbers of rows with a miss."""
        lookups, misses = self.cache.look_up(self._keys, rows, now, query_time)
        numbers = set[int]()
        for index in range(len(lookups) if len(misses) else 0):
            if isinstance(lookups[index], Loaded):
                numbers.add(index // len(self._views))
        return lookups, numbers

    def load(self, rows: list[Row], now: int, query_time: int) -> list[Lookup]:
        """Returns the entity of each row and view, with one request to the store at most."""
        lookups, misses = self.cache.look_up(self._keys, rows, now, query_time)
        if len(misses):
            self.fetch(misses, now, query_time)
        return lookups

    def count_tiers(self, lookups: list[Lookup]) -> None:
        """Counts the tier that has served each entity."""
        hits = fetched = 0
        for lookup in lookups:
            if isinstance(lookup, CachedEntity):
                hits += 1
            elif lookup is not None:
                if (tier := lookup.tier_name()) == TIER_STORE:
                    fetched += 1
                else:
                    self._tier_counts[tier] += 1
        if hits:
            self._tier_counts[TIER_CACHE] += hits
        if fetched:
            self._tier_counts[TIER_STORE] += fetched

    def fetch(self, misses: list[Loaded], now: int, query_time: int) -> None:
        """Fills in the misses with one request to the store, and caches them."""
        mask, read_number, wanted = self.mask, next(self._read_numbers), misses
        asked_at = self._clock.now() if self._is_replay else now
        if self._is_replay and self.cache.is_used:
            down = self._record_versions({miss.view for miss in misses}, read_number)
            wanted = [miss for miss in misses if self._views[miss.view].id not in down]
        fetch = Fetch(self._views, wanted, asked_at)
        results = self._read_store(fetch.keys(), query_time)
        apply_mask = self._apply_mask if mask else None
        for index, version in fetch.decode(results, now, self._skew, apply_mask, self._changes):
            if version is not None and not self._is_replay:
                self.cache.record_version(index, version, read_number)
        self.cache.put(wanted, self._cache_limits, read_number)
        for miss in misses:
            if miss.entry is None:
                expired = self.cache.any((miss.view, miss.key)), miss.outdated
                miss.entry, miss.tier = self._fallback.load(
                    miss.view, miss.key, query_time, expired
                )
        if mask is not self.mask:  # the cells may predate an erasure that just finished
            self.cache.clear()

    def _record_versions(self, view_indexes: set[int], read_number: int) -> list[str]:
        """Records each view's current version in the cache; returns the unavailable views' ids.

        This is needed during a replay, where reads may return the previous version.
        """
        unavailable_views = []
        for view_index in view_indexes:
            try:
                for version in self._store.versions(self._views[view_index].id)[:1]:
                    self.cache.record_version(view_index, version, read_number)
            except Unavailable:  # other views may be in another store
                unavailable_views.append(self._views[view_index].id)
        return unavailable_views

    def _read_store(self, entities: list[EntityKey], at: int) -> Sequence[EntityCells | None]:
        """Returns None for cells that are damaged or unavailable."""
        if self._has_shared_views and len(distinct := [*dict.fromkeys(entities)]) < len(entities):
            results = dict(zip(distinct, self._read_store(distinct, at), strict=True))
            return [results[each] for each in entities]
        try:
            cells: Sequence[EntityCells | None] = read_undamaged(self._store, entities, at)
        except Unavailable:
            return [None] * len(entities)
        return cells

    def _apply_mask(self, view_index: int, key: bytes, entry: CachedEntity) -> CachedEntity | None:
        if (mask := self.mask.get(self._views[view_index].id)) is None:
            return entry
        masked: CachedEntity | None = mask.apply(self._key_names[view_index], key, entry)
        return masked
