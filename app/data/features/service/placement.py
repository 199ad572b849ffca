"""Guards moves between online stores, and reports views that are not where they should be."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, NamedTuple

from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.installation import Installation
from tondo.features.system.file_locks import is_locked
from tondo.features.values.naming import did_you_mean

if TYPE_CHECKING:
    from tondo.features.online.placement.store import PlacedStore


class PlacementProblem(NamedTuple):
    """A difference between the setting and the stores. A broken view cannot be served."""

    message: str
    hint: str
    is_broken: bool = False
    view: str = ""


@contextmanager
def guard_move(platform: Installation, store: PlacedStore, view: str) -> Iterator[None]:
    """Wraps a load, which may move the view. The caller holds the view's materialization lock.

    An unfinished move is canceled before the load and after a failure. Otherwise stream workers
    would keep writing to its destination, and stall if that store is down.
    """
    store.recover(view)
    location = store.locate(view)
    is_move = location.store != store.placement.store_for(view)
    restart_lock = platform.home.run / "up.lock"
    if is_move and location.versions and platform.cluster() and is_locked(restart_lock):
        # Replicas with the old settings may be unable to connect to the destination.
        raise Unavailable(
            f"view {view} cannot move to another store during a start or restart",
            "Try again when that command has finished.",
        )
    try:
        yield
    except BaseException:
        if is_move:
            with suppress(Unavailable):
                store.recover(view)
        raise


def unknown_placed_views(platform: MetadataAndLake) -> Iterator[PlacementProblem]:
    """Yields the names in the setting that match no view. They may be applied later."""
    if placed_views := platform.settings.online.store_by_view:
        names = {view.name for view in platform.library().views()}
        for name in sorted(placed_views.keys() - names):
            yield PlacementProblem(
                f"view {name!r} in online.placement not found",
                did_you_mean(name, sorted(names), "views"),
            )


def placement_problems(platform: Platform) -> Iterator[PlacementProblem]:
    """Yields unknown names, views that have yet to move, and the first unreachable view."""
    from tondo.features.online.view_ids import view_id

    yield from unknown_placed_views(platform)
    if not platform.has_online_store:
        return
    store = platform.online()
    for view in platform.library().views():
        try:
            location = store.locate(view_id(view))
        except Unavailable as error:
            yield PlacementProblem(error.what, error.hint, is_broken=True, view=view.name)
            return  # each further view could cost another timeout
        target = store.placement.store_for(view.name)
        if location.versions and location.store != target:
            yield PlacementProblem(
                f"view {view.name} has not moved from {location.store} to {target} yet",
                f"Run: tondo features materialize {view.name}",
                view=view.name,
            )
