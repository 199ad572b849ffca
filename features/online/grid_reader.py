# compiled with mypyc
"""Reads a forecast's features as of the latest time of its grid.

Cells cannot forget events, so a view that is newer than that time has a second copy.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING, Any

from tondo.features.algebra.cells import NEVER
from tondo.features.batch.timeline import format_time
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import FOREVER
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.freshness import Freshness
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.derived import Row
from tondo.features.online.reads.entries import CachedEntity, Loaded, Lookup, entry_of
from tondo.features.online.reads.outage import MIN_IDLE_TIME_US
from tondo.features.online.reads.staleness import LatestFreshness, StaleMarker
from tondo.features.online.scanning import watermark
from tondo.features.online.served import Served
from tondo.features.online.store import EntityKey, OnlineReads
from tondo.features.online.view_ids import first_version_number, view_id

if TYPE_CHECKING:
    from tondo.features.online.reads.function_calls import FunctionRunner


class GridReads:
    """Reads a view's grid copy. While that lags, it reads the view if that has no later events."""

    def __init__(self, plan: ServicePlan, store: OnlineReads) -> None:
        self._store = store
        self._copies = {view_id(each.view): view_id(each.view, plan.grid) for each in plan.views}

    def versions(self, view: str) -> tuple[Version, ...]:
        """Returns the versions of the view itself."""
        return self._store.versions(view)

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells | None]:
        """Returns each entity's cells from the copy that reaches closer to ``at``."""
        results = [*self._store.read([(self._copies[view], key) for view, key in entities], at)]
        lagging = [index for index, cells in enumerate(results) if _reach(cells, at) < at]
        others = self._store.read([entities[index] for index in lagging], at) if lagging else ()
        for index, cells in zip(lagging, others, strict=True):
            if _reach(cells, at) > _reach(results[index], at):
                results[index] = cells
        return results


def _reach(cells: EntityCells | None, at: int) -> int:
    """Returns until when cells have all events, or NEVER if they have some from ``at`` or later."""
    if cells is None or cells.version is None or cells.version.cut > at:
        return NEVER
    if any(head.newest is not None and head.newest >= at for head in cells.positions):
        return NEVER
    return watermark(cells.version, cells.positions)


class GridReader(FeatureReader):
    """Rounds query times down to the plan's grid. Views that lack earlier events are ``stale``."""

    def __init__(
        self,
        plan: ServicePlan,
        store: OnlineReads,
        *,
        freshness: LatestFreshness | None = None,
        **options: Any,
    ) -> None:
        super().__init__(plan, GridReads(plan, store), freshness=freshness, **options)
        assert plan.grid is not None
        self._grid, self._times = plan.grid, plan.grid.around(self._clock.now())
        self._marker, self._delay = StaleMarker(plan), plan.delay
        self._freshness = freshness or LatestFreshness(Freshness())
        self._copy_ids = [view_id(each.view, plan.grid) for each in plan.views]
        self._has_doubts = True

    def read(
        self, rows: Sequence[Row], q: Sequence[int], runner: FunctionRunner | None = None
    ) -> ServedBlock:
        return super().read(rows, [*map(self._floor, q)], runner)

    def read_ready(self, rows: list[Row], query_time: int) -> ServedBlock | Collection[int]:
        return super().read_ready(rows, self._floor(query_time))

    def _floor(self, time: int) -> int:
        times = self._times
        if not times[1] <= time < times[2]:
            times = self._times = self._grid.around(time)
            self.clear_cache()  # the other copy may now be the better one
        return times[1]

    def _doubtful_rows(self, lookups: list[Lookup], times: list[int]) -> Iterable[int]:
        numbers, count = [*super()._doubtful_rows(lookups, times)], len(self._views)
        for place, lookup in enumerate(lookups):
            if self._lacks_events(place % count, entry_of(lookup), times[place // count]):
                numbers.append(place // count)
        return numbers

    def _mark(self, served: Served, row: Row, entities: list[Loaded], query_time: int) -> Served:
        served = super()._mark(served, row, entities, query_time)
        for index, (role, loaded) in enumerate(zip(self._roles, entities, strict=True)):
            if self._lacks_events(index, loaded.entry, query_time):
                reason = f"view {role} may lack events from before {format_time(query_time)}"
                served = self._marker.mark(served, [role], reason)
        return served

    def _lacks_events(self, index: int, entry: CachedEntity | None, grid_time: int) -> bool:
        if entry is None or not entry.coverage.is_published:
            return False
        needed_until, position = grid_time - self._delay, entry.coverage.position
        if position.offsets:  # a quiet stream reports only now and then, and a replay never
            is_stalled = (
                entry.coverage.through < entry.since - MIN_IDLE_TIME_US and not self._is_replay
            )
            return is_stalled and entry.coverage.through < needed_until
        freshness, copy_id = self._freshness.value, self._copy_ids[index]
        is_copy = position.version >= first_version_number(copy_id)
        known = freshness.views.get(copy_id if is_copy else self._views[index].id)
        if known is None or known.cut != position.cut:
            return entry.coverage.through < needed_until
        if known.behind_since is not None and known.behind_since < needed_until:
            return True
        return max(entry.coverage.through, freshness.confirmed_at or FOREVER) < needed_until
