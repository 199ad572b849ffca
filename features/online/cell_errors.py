"""Counts feature computation errors during materialization."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from tondo.features.algebra.state import NEVER, OpenCell
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.bad_value_remarks import error_remarks, view_error_causes
from tondo.features.online.cache import CachedEntity
from tondo.features.online.served import NOWHERE
from tondo.features.online.store import Cell
from tondo.features.online.views import ViewReader


class CellErrors:
    """Counts feature computation errors in a view's cells as of ``cut`` (UTC µs).

    Only features that can fail are evaluated.
    """

    def __init__(self, view: FeatureView, cut: int) -> None:
        keys = view.entity.keys
        self._causes = view_error_causes(
            ViewPlan.from_view(view.name, view, keys, tuple(view.features))
        )
        fallible_features = tuple(
            name for name in view.features if self._causes[f"{view.name}:{name}"]
        )
        self._plan, self._cut = ViewPlan.from_view(view.name, view, keys, fallible_features), cut
        self._error_counts, self._entity_count = Counter[str](), 0

    def count(self, cells: Iterable[Cell]) -> Iterator[Cell]:
        """Yields the cells unchanged, and counts their errors. Discards any earlier counts."""
        self._error_counts, self._entity_count = Counter(), 0
        if not self._plan.features:
            yield from cells
            return
        reader, slots = ViewReader(self._plan), ViewAlgebra(self._plan.view).slots
        for cell in cells:
            entry = CachedEntity((OpenCell(slots, cell[1]),), NOWHERE, NEVER, NEVER, self._cut)
            for name, value in zip(reader.names, reader.values(entry, self._cut), strict=True):
                if value[1] == "error":
                    self._error_counts[f"{self._plan.role}:{name}"] += 1
            self._entity_count += 1
            yield cell

    def remarks(self, *, is_incremental: bool = False) -> list[str]:
        """Returns messages that summarize the errors and their causes."""
        noun = "entity" if self._entity_count == 1 else "entities"
        total_label = f"{self._entity_count:,} {'updated ' if is_incremental else ''}{noun}"
        return error_remarks(self._causes, self._error_counts, total_label)
