"""Lets the readers of one request share what the store returned, whatever their caches hold."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass

from tondo.features.errors import Unavailable
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Version
from tondo.features.online.store import EntityKey, OnlineReads

REQUEST_CELLS = ContextVar[dict[object, dict[EntityKey, EntityCells | None]]]("tondo_cells")
"""The cells read by the current request, by generation. Each request must reset it."""


@dataclass(frozen=True, slots=True)
class SharedReads:
    """Asks ``store`` for each entity once per request, even if that fails.

    ``generation`` changes when earlier results must not be used, as after an erasure.
    """

    store: OnlineReads
    generation: Callable[[], object]

    def versions(self, view: str) -> tuple[Version, ...]:
        """Returns a view's published versions, starting with the current one."""
        return self.store.versions(view)

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[EntityCells | None]:
        """Returns each entity's cells, or None if they are unavailable."""
        cells = REQUEST_CELLS.get().setdefault(self.generation(), {})
        if unread := [entity for entity in entities if entity not in cells]:
            try:
                cells.update(zip(unread, self.store.read(unread, at), strict=True))
            except Unavailable:
                cells.update(dict.fromkeys(unread))
        return [*map(cells.get, entities)]
