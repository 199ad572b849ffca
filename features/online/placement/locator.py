"""Finds the store that owns a view. The settings only say where to look first."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online.placement.markers import ViewCopy, read_copy, store_names
from tondo.features.online.provenance import Version
from tondo.features.online.store import OnlineReads


@dataclass(frozen=True, slots=True)
class Placement:
    """The store that each view should be in: ``default``, unless ``by_view`` has its name."""

    default: str
    by_view: Mapping[str, str] = field(default_factory=dict)

    def store_for(self, view: str) -> str:
        """Returns the name of the configured store for a view id."""
        return self.by_view.get(view.partition("@")[0], self.default)


class Location(NamedTuple):
    """The store that owns a view, and the published versions, starting with the current one."""

    store: str
    versions: tuple[Version, ...] = ()


class Locator:
    """Follows redirects to each view's owner. ``last_seen`` has the latest result by view id."""

    def __init__(self, stores: Mapping[str, OnlineReads], placement: Placement) -> None:
        self._stores = stores
        self._placement = placement
        self._max_redirects = 2 * len(store_names())  # a concurrent move can lead back to a store
        self.last_seen: dict[str, Location] = {}

    def locate(self, view: str) -> Location:
        """Returns a view's current location. Raises Unavailable rather than guessing."""
        configured_store, previous = self._placement.store_for(view), self.last_seen.get(view)
        location = None
        if previous is not None and previous.versions:
            try:
                location = self._follow(view, previous.store)
            except Unavailable:  # the view may have left that store before it went down
                if previous.store == configured_store:
                    raise
        if location is None:
            location = self._resolve_conflict(view, self._follow(view, configured_store))
        self.last_seen[view] = location
        return location

    def _follow(self, view: str, name: str) -> Location:
        default = self._placement.default
        for _ in range(self._max_redirects):
            copy = self._read_copy(name, view)
            if copy.redirect is None:
                if copy.is_claimed or name == default:
                    return Location(name, copy.versions)
                name = default
            elif self._has_arrived(view, name, copy):
                return Location(name, copy.versions)
            else:
                name = copy.redirect.store
        return Location(default)  # the owner lost its data, or was restored from a backup

    def _has_arrived(self, view: str, name: str, copy: ViewCopy) -> bool:
        """Whether a move to this store was committed, although its redirect is still there."""
        if not copy.versions or copy.redirect is None:
            return False
        origin = self._read_copy(copy.redirect.store, view)
        return origin.redirect == (name, copy.versions[0].number)

    def _resolve_conflict(self, view: str, location: Location) -> Location:
        """Selects the newer copy if restoring a backup has left a view with two owners."""
        default = self._placement.default
        if location.store != default and location.versions:
            with suppress(Unavailable, DamagedData):
                rival = self._follow(view, default)
                if rival.versions and rival.versions[0].cut > location.versions[0].cut:
                    return rival
        return location

    def _read_copy(self, name: str, view: str) -> ViewCopy:
        if name not in self._stores:
            raise unconfigured_store_error(view, name)
        return read_copy(self._stores[name], view)


def unconfigured_store_error(view: str, store: str) -> Unavailable:
    """Returns the error for a view in a store that this process has no settings for."""
    return Unavailable(
        f"view {view} uses the {store} online store, which is not configured",
        f"Add {store} to online.other_stores. If the platform is running, run: tondo restart",
    )
