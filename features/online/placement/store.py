"""An online store that consists of several stores, and moves views between them.

A move is a full load into another store:

1. The destination gets a redirect to the origin, so that nothing in it is served.
2. The origin reserves a version number for the destination. The tail and the heads follow this
   reservation, whatever settings their writers have.
3. The version is published in the destination.
4. The origin gets a redirect that names the version. This single write commits the move.
5. The destination's redirect and the origin's versions are removed.

If a move is interrupted, the next load cancels it (before step 4) or finishes it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple, cast

from tondo.features.errors import Conflict, DamagedData, Unavailable
from tondo.features.online.catalog import TailFile, VersionEntry
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.loading.tail_parts import PartWriter, SupportsTailParts, TailPart
from tondo.features.online.placement import markers
from tondo.features.online.placement.locator import Location, Placement, unconfigured_store_error
from tondo.features.online.placement.markers import Destination
from tondo.features.online.placement.reads import PlacedReads
from tondo.features.online.provenance import Head, Version
from tondo.features.online.scanning import ScannableStore
from tondo.features.online.store import Cell, EntityKey, OnlineStore, TailSummary
from tondo.features.online.view_ids import first_version_number

_log = logging.getLogger("tondo.features")


class LoadPlan(NamedTuple):
    """The number of a view's next version, and the reason if it needs a full load."""

    number: int
    full_load_reason: str = ""


class PlacedStore(OnlineStore, ScannableStore):
    """Routes each view to one of ``stores``. Only one process may load a view at a time.

    ``reads`` is a reader that returns partial results while a store is down.
    """

    def __init__(self, stores: Mapping[str, OnlineStore], placement: Placement) -> None:
        self.stores = stores
        self.placement = placement
        self.reads = PlacedReads(stores, placement)

    def locate(self, view: str) -> Location:
        """Returns the store that currently owns a view, and the view's versions."""
        return self.reads.locator.locate(view)

    def begin_load(self, view: str) -> LoadPlan:
        """Prepares a view's next version, which moves the view if it is in the wrong store."""
        self.recover(view)
        location, target = self.locate(view), self.placement.store_for(view)
        origin, number = self.stores[location.store], _next_number(view, location)
        reservation = self._pending_reservation(view, location)
        if target == location.store and reservation is None:
            return LoadPlan(number)
        # Stream workers may have heads for a failed attempt, and would write only their changes to
        # the new store. So a number that may have been used for one store is never used again.
        if reservation is not None:
            number = reservation.number + 1
        elif location.versions or view in origin.views():
            number += 1
        if target != location.store:
            markers.vacate(self.stores[target], view, location.store)
            markers.reserve(self.stores[target], view, Destination(target, number))
        markers.reserve(origin, view, Destination(target, number))
        markers.discard_attempts(origin, view, number - 1)
        if target == location.store or not location.versions:
            return LoadPlan(number)
        return LoadPlan(number, f"it moved from the {location.store} store to the {target} store")

    def recover(self, view: str) -> None:
        """Cancels or finishes an interrupted move, so that the view depends on only one store."""
        location = self.locate(view)
        reservation = self._pending_reservation(view, location)
        if reservation is not None and reservation.store != location.store:
            # This write settles a commit that timed out, but could still take effect.
            markers.discard_attempts(
                self.stores[location.store], view, _next_number(view, location)
            )
            if self.locate(view) == location:
                self._cancel_move(view, location.store, reservation)
            location = self.locate(view)
        if location.versions:
            markers.remove_redirects(self.stores[location.store], view)

    def publish(self, version: Version, summary: TailSummary | None = None) -> None:
        view = version.view
        origin = self.locate(view).store  # first, so that a rollback cannot revive an old copy
        target = self._route(version)
        store = self._store(view, target)
        if target != origin:
            markers.claim(store, view)
        store.publish(version, summary)
        if target != origin:
            markers.redirect(self.stores[origin], view, Destination(target, version.number))
        markers.remove_redirects(store, view)
        for name, other_store in self.stores.items():
            with _optional_cleanup(view, name):
                if name != target and other_store.versions(view):
                    markers.vacate(other_store, view, target)

    def versions(self, view: str) -> tuple[Version, ...]:
        return self.locate(view).versions

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells]:
        results, error = self.reads.read_available(entities, at)
        if error is not None:
            raise error
        return cast("list[EntityCells]", results)

    def entry(self, version: Version) -> VersionEntry:
        return self._scannable(version).entry(version)

    def scan_layer(self, version: Version, layer: TailFile) -> Iterator[Cell]:
        return self._scannable(version).scan_layer(version, layer)

    def scan_head_keys(self, version: Version) -> Iterator[bytes]:
        return self._scannable(version).scan_head_keys(version)

    def head_positions(self, version: Version) -> tuple[Head, ...]:
        return self._scannable(version).head_positions(version)

    def write_tail(self, version: Version, cells: Iterable[Cell]) -> int:
        return self._store_for(version).write_tail(version, cells)

    def accepts_parts(self, view: str) -> bool:
        """Whether tasks can write directly to the store that ``begin_load`` selects."""
        store = self.stores[self.placement.store_for(view)]
        return isinstance(store, SupportsTailParts) and store.accepts_parts(view)

    def write_tail_parts(
        self, version: Version, write_parts: Callable[[PartWriter], Sequence[TailPart]]
    ) -> int:
        """Writes a tail from several processes; see ``SupportsTailParts``."""
        store = self._store_for(version)
        if not isinstance(store, SupportsTailParts):
            raise Conflict(
                f"the move of view {version.view} was canceled", "Materialize the view again."
            )
        return store.write_tail_parts(version, write_parts)

    def update_tail(self, version: Version, base: Version, cells: Iterable[Cell]) -> None:
        self._store_for(version).update_tail(version, base, cells)

    def tail_summary(self, version: Version) -> TailSummary | None:
        return self._store_for(version).tail_summary(version)

    def write_head(
        self, version: Version, partition: int, cells: Iterable[Cell], head: Head
    ) -> None:
        self._store_for(version).write_head(version, partition, cells, head)

    def drop(self, version: Version) -> None:
        self._store_for(version).drop(version)

    def views(self) -> tuple[str, ...]:
        views = {view for store in self.stores.values() for view in store.views()}
        return tuple(sorted(v for v in views if not v.endswith(markers.RESERVATION_SUFFIX)))

    def erase(self, view: str, keys: Collection[bytes]) -> int:
        """Erases entities from all stores, including old copies and unfinished moves."""
        count = sum(store.erase(view, keys) for store in self.stores.values())
        reservation = self._pending_reservation(view, self.locate(view))
        if reservation is not None and reservation.store not in self.stores:
            raise unconfigured_store_error(view, reservation.store)
        return count

    def remains(self) -> tuple[str, ...]:
        return tuple(text for store in self.stores.values() for text in store.remains())

    def _cancel_move(self, view: str, owner: str, move: Destination) -> None:
        markers.reserve(self.stores[owner], view, Destination(owner, move.number))
        with _optional_cleanup(view, move.store):
            markers.vacate(self._store(view, move.store), view, owner)

    def _pending_reservation(self, view: str, location: Location) -> Destination | None:
        reservation = markers.read_reservation(self.stores[location.store], view)
        return (
            reservation
            if reservation and reservation.number >= _next_number(view, location)
            else None
        )

    def _route(self, version: Version) -> str:
        """Returns the name of a version's store, which never changes after publication."""
        location = self.reads.locator.last_seen.get(version.view)
        if location is not None and version in location.versions:
            return location.store
        location = self.locate(version.view)
        reservation = self._pending_reservation(version.view, location)
        if reservation is not None and reservation.number == version.number:
            return reservation.store
        return location.store

    def _store_for(self, version: Version) -> OnlineStore:
        return self._store(version.view, self._route(version))

    def _scannable(self, version: Version) -> ScannableStore:
        return cast(ScannableStore, self._store_for(version))

    def _store(self, view: str, name: str) -> OnlineStore:
        if name not in self.stores:
            raise unconfigured_store_error(view, name)
        return self.stores[name]


def _next_number(view: str, location: Location) -> int:
    return max((each.number + 1 for each in location.versions), default=first_version_number(view))


@contextmanager
def _optional_cleanup(view: str, store: str) -> Iterator[None]:
    """Lets a load succeed while a store that does not own the view is down."""
    try:
        yield
    except (Unavailable, DamagedData) as error:
        _log.warning("cannot check the %s store for old copies of %s: %s", store, view, error.what)
