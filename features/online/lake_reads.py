"""Answers online reads from the lake, for times that the online store no longer covers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from tondo.features.algebra.layouts import layout_of
from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.offline.lake import Lake
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.materialize import entity_events
from tondo.features.online.provenance import Version
from tondo.features.online.store import EntityKey
from tondo.features.online.view_ids import view_id
from tondo.features.values.keys import decode_key


class LakeReads:
    """Computes an entity's cell as of ``cut`` (UTC µs) on demand, since keys may be computed too.

    A reader treats a failed read as an outage, so ``failure`` keeps the error for the caller.
    """

    def __init__(
        self, plan: ServicePlan, lake: Lake, snapshots: Mapping[str, int], cut: int
    ) -> None:
        self._views = {view_id(each.view): each.view for each in plan.views}
        self._lake, self._snapshots, self._cut = lake, snapshots, cut
        self._delay = plan.delay
        self.failure: Exception | None = None

    def versions(self, view: str) -> tuple[Version, ...]:
        """Returns a view's only version."""
        definition = self._views[view]
        snapshot = self._snapshots[definition.source.table]
        return (Version(view, 1, self._cut, 0, snapshot, layout_of(definition)),)

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells]:
        """Returns the cells for each (view, key), in order."""
        try:
            return [self._compute_cells(*entity) for entity in entities]
        except (DamagedData, Unavailable) as error:
            self.failure = error
            raise

    def _compute_cells(self, name: str, key: bytes) -> EntityCells:
        view = self._views[name]
        parts, snapshot = (
            decode_key(key)[: len(view.entity.keys)],
            self._snapshots[view.source.table],
        )
        events = entity_events(view, self._lake, snapshot, self._cut - self._delay, parts)
        return EntityCells(
            self.versions(name)[0], dict(tail_cells(view, events, self._cut)).get(key)
        )
