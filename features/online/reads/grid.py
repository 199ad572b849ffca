"""Reads a forecast's features as of the latest time of its grid.

Cells cannot forget events, so a view that is newer than that time has a second copy.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Any

from tondo.features.definitions.plan import ServicePlan
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.derived import Row
from tondo.features.online.reads.staleness import StaleMarker
from tondo.features.online.scanning import watermark
from tondo.features.online.served import Served
from tondo.features.online.store import EntityCells, EntityKey, OnlineReads, Version
from tondo.features.online.view_ids import view_id

if TYPE_CHECKING:
    from tondo.features.online.reads.function_calls import FunctionRunner


class GridReads(OnlineReads):
    """Reads a view's grid copy. While that lags, it reads the view if that has no later events."""

    def __init__(self, plan: ServicePlan, store: OnlineReads) -> None:
        self._store = store
        self._copies = {view_id(each.view): view_id(each.view, plan.grid) for each in plan.views}

    def versions(self, view: str) -> tuple[Version, ...]:
        return self._store.versions(view)

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells | None]:
        results = [*self._store.read([(self._copies[view], key) for view, key in entities], at)]
        lagging = [index for index, cells in enumerate(results) if _reach(cells, at) < at]
        others = self._store.read([entities[index] for index in lagging], at) if lagging else ()
        for index, cells in zip(lagging, others, strict=True):
            if _reach(cells, at) > _reach(results[index], at):
                results[index] = cells
        return results


def _reach(cells: EntityCells | None, at: int) -> float:
    """Returns until when cells have all events, or -inf if they have some from ``at`` or later."""
    if cells is None or cells.version is None or cells.version.cut > at:
        return float("-inf")
    if any(head.newest is not None and head.newest >= at for head in cells.positions):
        return float("-inf")
    return watermark(cells.version, cells.positions)


class GridReader(FeatureReader):
    """Rounds query times down to the plan's grid. Values that lack a whole step are ``stale``."""

    def __init__(self, plan: ServicePlan, store: OnlineReads, **options: Any) -> None:
        super().__init__(plan, GridReads(plan, store), **options)
        self._marker = StaleMarker(plan)
        assert plan.grid is not None
        self._grid, self._times = plan.grid, plan.grid.around(self._clock.now())

    def read(self, rows: Sequence[Row], q: Sequence[int]) -> Sequence[Served]:
        return [*map(self._check_age, super().read(rows, [*map(self._floor, q)]))]

    def read_ready(self, rows: list[Row], query_time: int) -> Collection[int]:
        return range(len(rows))

    def read_with_functions(
        self, rows: Sequence[Row], q: Sequence[int], runner: FunctionRunner
    ) -> Sequence[Served]:
        results = super().read_with_functions(rows, [*map(self._floor, q)], runner)
        return [*map(self._check_age, results)]

    def _floor(self, time: int) -> int:
        times = self._times
        if not times[1] <= time < times[2]:
            times = self._times = self._grid.around(time)
            self.clear_cache()  # the other copy may now be the better one
        return times[1]

    def _check_age(self, row: Served) -> Served:
        lags = any(
            each.cut <= self._times[0] and not each.offsets for each in row.positions.values()
        )
        if not lags or self._is_replay:
            return row
        return self._marker.mark(row, self._roles, "a view lacks a whole step of the forecast")
