"""Markers record in the stores themselves where a view is, so that all processes agree.

A marker is a published version without cells. Every store can therefore write one atomically, and
a read of a view that has moved returns the marker without an extra round trip.

* A *redirect* says that another store owns the view.
* A *claim* distinguishes a view that was moved into a store from a leftover of the time when that
  store was the default.
* A *reservation* assigns an unpublished version number to a store. It has its own view id, so that
  it does not replace the current version.
* The *owner* is the installation that the whole store belongs to.
"""

from __future__ import annotations

from typing import NamedTuple

from tondo.features.online.provenance import Version
from tondo.features.online.store import OnlineReads, OnlineStore

RESERVATION_SUFFIX = "#move"
_OWNER_VIEW = f"#owner{RESERVATION_SUFFIX}"  # listings of all releases skip this suffix
_CLAIM_NUMBER = 2_000_000_000
_FIRST_REDIRECT_NUMBER = _CLAIM_NUMBER + 1
# With these cuts, reads never select the version behind a redirect, or a claim behind a version.
_REDIRECT_CUT, _CLAIM_CUT = -(1 << 62), 1 << 62


class Destination(NamedTuple):
    """A store's name, and the number of the version that moves there (0 if none does)."""

    store: str
    number: int = 0


class ViewCopy(NamedTuple):
    """A view's published versions and markers in one store."""

    versions: tuple[Version, ...]
    redirect: Destination | None
    is_claimed: bool


def store_names() -> list[str]:
    """Returns the names of all kinds of store. Markers refer to one by its index here."""
    from tondo.features.online.backends import ONLINE_STORES  # tondo.load must not import pydantic

    return list(ONLINE_STORES)


def read_copy(store: OnlineReads, view: str) -> ViewCopy:
    """Reads a view's versions and markers atomically."""
    versions = store.versions(view)
    redirects = (
        Destination(store_names()[version.number - _FIRST_REDIRECT_NUMBER], version.snapshot)
        for version in versions
        if version.number >= _FIRST_REDIRECT_NUMBER
    )
    return ViewCopy(
        tuple(version for version in versions if version.number < _CLAIM_NUMBER),
        next(redirects, None),
        any(version.number == _CLAIM_NUMBER for version in versions),
    )


def claim(store: OnlineStore, view: str) -> None:
    """Marks a view as placed in this store. Takes effect once the store has no redirect."""
    _publish(store, Version(view, _CLAIM_NUMBER, _CLAIM_CUT))


def redirect(store: OnlineStore, view: str, destination: Destination) -> None:
    """Atomically stops serving a view from this store."""
    number = _FIRST_REDIRECT_NUMBER + store_names().index(destination.store)
    _publish(store, Version(view, number, _REDIRECT_CUT, snapshot=destination.number))


def remove_redirects(store: OnlineStore, view: str) -> None:
    """Removes the redirects from a store that has become the view's owner."""
    for version in store.versions(view)[1:]:
        if version.number >= _FIRST_REDIRECT_NUMBER:
            store.drop(version)


def vacate(store: OnlineStore, view: str, owner: str) -> None:
    """Replaces a view's versions, including that of a failed move, with a redirect to ``owner``."""
    redirect(store, view, Destination(owner))
    _drop_previous(store, view)
    reservation = read_reservation(store, view)
    if reservation is not None:
        discard_attempts(store, view, reservation.number)
    # Cassandra deletes dropped cells during a later drop, after their grace period.
    store.drop(Version(view, 0, 0))


def read_reservation(store: OnlineReads, view: str) -> Destination | None:
    """Returns a view's latest reservation in this store, if any."""
    versions = store.versions(view + RESERVATION_SUFFIX)
    return Destination(store_names()[versions[0].cut], versions[0].number) if versions else None


def reserve(store: OnlineStore, view: str, destination: Destination) -> None:
    """Records where a new version will be written."""
    name = view + RESERVATION_SUFFIX
    _publish(store, Version(name, destination.number, store_names().index(destination.store)))
    _drop_previous(store, name)


def read_owner(store: OnlineReads) -> int | None:
    """Returns the id of the installation that a store belongs to, if it has one."""
    return next((each.snapshot for each in store.versions(_OWNER_VIEW)), None)


def set_owner(store: OnlineStore, installation: int) -> None:
    """Records the installation that a store belongs to."""
    number = max((each.number for each in store.versions(_OWNER_VIEW)), default=0) + 1
    _publish(store, Version(_OWNER_VIEW, number, 0, snapshot=installation))
    _drop_previous(store, _OWNER_VIEW)


def discard_attempts(store: OnlineStore, view: str, number: int) -> None:
    """Removes the unpublished versions with this number, which any new tail replaces."""
    placeholder = Version(view, number, _REDIRECT_CUT)
    store.write_tail(placeholder, ())
    store.drop(placeholder)


def _publish(store: OnlineStore, marker: Version) -> None:
    if marker not in store.versions(marker.view):
        store.write_tail(marker, ())
    store.publish(marker)  # also removes heads that were written after their version was dropped


def _drop_previous(store: OnlineStore, view: str) -> None:
    for version in store.versions(view)[1:]:
        store.drop(version)
