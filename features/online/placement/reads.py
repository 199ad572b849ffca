"""Serves one request from several online stores."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from tondo.features.errors import Unavailable
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.placement.locator import Locator, Placement
from tondo.features.online.provenance import Version
from tondo.features.online.store import EntityKey, OnlineReads

_MAX_ATTEMPTS = 8


class PlacedReads(OnlineReads):
    """Reads each view from the store that owns it, with one call per store.

    A view is located again only if a read returns an unfamiliar version, such as a redirect. The
    results from an unavailable store are None.
    """

    def __init__(self, stores: Mapping[str, OnlineReads], placement: Placement) -> None:
        self._stores = stores
        self._placement = placement
        self._only_store = stores[placement.default] if len(stores) == 1 else None
        self.locator = Locator(stores, placement)

    def versions(self, view: str) -> tuple[Version, ...]:
        return self.locator.locate(view).versions

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[EntityCells | None]:
        results, error = self.read_available(entities, at)
        if error is not None and not any(results):
            raise error
        return results

    def read_available(
        self, entities: Sequence[EntityKey], at: int
    ) -> tuple[Sequence[EntityCells | None], Unavailable | None]:
        """Returns the results, and the error that caused any of them to be None."""
        if self._only_store is not None:
            cells = self._only_store.read(entities, at)
            if self._are_familiar(self._placement.default, cells):
                return cells, None
            return self._verify(self._placement.default, entities, cells, at)
        entities_by_store: dict[str, list[EntityKey]] = {}
        for entity in entities:
            location = self.locator.last_seen.get(entity[0])
            name = location.store if location else self._placement.store_for(entity[0])
            entities_by_store.setdefault(name, []).append(entity)
        results: dict[EntityKey, EntityCells | None] = {}
        first_error = None
        for name, batch in entities_by_store.items():
            cells, error = self._read_store(name, batch, at)
            results.update(zip(batch, cells, strict=True))
            first_error = first_error or error
        return [results[entity] for entity in entities], first_error

    def _read_store(
        self, name: str, entities: Sequence[EntityKey], at: int
    ) -> tuple[Sequence[EntityCells | None], Unavailable | None]:
        try:
            cells = self._stores[name].read(entities, at)
        except Unavailable as error:
            cells = [None] * len(entities)
            if all(self._placement.store_for(view) == name for view, _ in entities):
                return cells, error
        if self._are_familiar(name, cells):
            return cells, None
        return self._verify(name, entities, cells, at)

    def _are_familiar(self, name: str, cells: Sequence[EntityCells | None]) -> bool:
        """Whether all results have versions that this store was seen to own."""
        last_seen = self.locator.last_seen
        for result in cells:
            if result is None or (version := result.version) is None:
                return False
            location = last_seen.get(version.view)
            if location is None or location.store != name or version not in location.versions:
                return False
        return True

    def _verify(
        self, name: str, entities: Sequence[EntityKey], cells: Sequence[EntityCells | None], at: int
    ) -> tuple[Sequence[EntityCells | None], Unavailable | None]:
        """Replaces the results of any view that the store ``name`` does not own."""
        results, first_error = dict(zip(entities, cells, strict=True)), None
        batches: dict[str, list[EntityKey]] = {}
        for entity in results:
            batches.setdefault(entity[0], []).append(entity)
        for batch in batches.values():
            try:
                cells = self._verify_view(name, batch, [results[entity] for entity in batch], at)
            except Unavailable as error:
                cells, first_error = [None] * len(batch), first_error or error
            results.update(zip(batch, cells, strict=True))
        return [results[entity] for entity in entities], first_error

    def _verify_view(
        self, name: str, entities: Sequence[EntityKey], cells: Sequence[EntityCells | None], at: int
    ) -> Sequence[EntityCells | None]:
        view = entities[0][0]
        for _ in range(_MAX_ATTEMPTS):
            if self._are_familiar(name, cells):
                return cells
            location = self.locator.locate(view)
            if not location.versions:
                return [EntityCells() for _ in entities]
            if self._are_familiar(name, cells):
                return cells
            name = location.store
            cells = self._stores[name].read(entities, at)
        raise Unavailable(
            f"cannot read view {view}: too many concurrent changes",
            "Check whether other processes are publishing this view.",
        )
