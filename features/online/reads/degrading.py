"""Computes and marks the values that are not simply those of a fresh entity."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.features.algebra.interface import ValueAndState
from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import DamagedData
from tondo.features.online.reads import outage
from tondo.features.online.reads.derived import Row
from tondo.features.online.reads.entries import (
    TIER_EXPIRED_CACHE,
    TIER_SNAPSHOT,
    CachedEntity,
    Loaded,
    Lookup,
    as_loaded,
)
from tondo.features.online.reads.loading import EntityLoader
from tondo.features.online.reads.outage import AgeLimits, FallbackPolicy
from tondo.features.online.reads.views import ViewReader
from tondo.features.online.served import Served


class Degrader:
    """Handles entities that are missing, late, masked or from a fallback, one row at a time."""

    def __init__(
        self, plan: ServicePlan, views: list[ViewReader], limits: AgeLimits, loader: EntityLoader
    ) -> None:
        self._views, self._limits, self._loader = views, limits, loader
        self._policy = FallbackPolicy(plan, [view.windows for view in views])

    def values(
        self, view_index: int, lookup: Lookup, row: Row, query_time: int
    ) -> Sequence[ValueAndState]:
        """Returns a view's values for a row, whichever tier has provided its entity."""
        view, loaded = self._views[view_index], as_loaded(lookup)
        if (entry := loaded.entry) is None:
            return view.null if lookup is None else view.unknown
        if loaded.tier == TIER_SNAPSHOT:
            values = self._mask(view, entry, outage.snapshot_values(view, entry, query_time))
            return view.with_request(values, entry, row, outage.snapshot_time(entry), query_time)
        values = self._stored_values(view, entry, query_time)
        values = view.with_request(values, entry, row, query_time, query_time)
        if loaded.tier == TIER_EXPIRED_CACHE and self._limits.max_staleness is None:
            return outage.mask_missed_windows(view, values, query_time - entry.since)
        return values

    def mark(self, served: Served, row: Row, entities: Sequence[Loaded]) -> None:
        """Applies the service's defaults and staleness policy, and names the substitutes."""
        limits, idle_times = self._limits, dict[int, int]()
        overdue_mask = late_mask = snapshot_mask = ambiguous_mask = 0
        for index, (view, loaded) in enumerate(zip(self._views, entities, strict=True)):
            if (entry := loaded.entry) is None:
                continue
            age = served.at - entry.coverage.through
            if loaded.tier == TIER_SNAPSHOT:
                served.tiers[view.role] = TIER_SNAPSHOT, age
                snapshot_mask |= 1 << index
                continue
            overdue_mask |= (loaded.tier == TIER_EXPIRED_CACHE) << index
            ambiguous_mask |= view.may_count_twice(entry, row, served.at) << index
            if limits.max_staleness is not None and entry.coverage.is_published:
                late_mask |= (age > limits.max_staleness) << index
            if age > limits.stalled[index]:
                idle_times[index] = age
        served.is_overdue = overdue_mask > 0
        if overdue_mask or late_mask or snapshot_mask or idle_times or "error" in served.states:
            served.substitutes = self._policy.replace(
                served.values, served.states, overdue_mask, late_mask, idle_times, snapshot_mask
            )
        if ambiguous_mask:
            self._policy.mark_ambiguous(served.states, served.substitutes, ambiguous_mask)

    def _stored_values(
        self, view: ViewReader, entry: CachedEntity, query_time: int
    ) -> list[ValueAndState]:
        if query_time <= entry.coverage.floor or not entry.coverage.is_published:
            return view.unknown
        try:
            return self._mask(view, entry, view.values(entry, query_time))
        except DamagedData:
            return view.unknown

    def _mask(
        self, view: ViewReader, entry: CachedEntity, values: Sequence[ValueAndState]
    ) -> list[ValueAndState]:
        """Replaces an entity's values with errors if they contain a key that is being erased."""
        if values is view.unknown:
            return view.unknown
        mask = self._loader.mask.get(view.id)
        if mask is None or not mask.reveals_key(view.names, values):
            return list(values)
        entry.row = None
        return view.unknown
