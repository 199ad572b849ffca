"""Identifies views in the online store."""

from __future__ import annotations

from tondo.features.definitions.fingerprint import fingerprint_of
from tondo.features.definitions.grid import Grid
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.views import FeatureView

_FIRST_GRID_VERSION = 1_000_000_001
_INDEX_MARK = "~index-"


def view_id(view: FeatureView, grid: Grid | None = None) -> str:
    """Returns a view's online store id, which changes whenever its definition changes.

    With ``grid``, it is the id of a second copy that has only the events before a grid time.
    """
    return f"{view.name}@{view.fingerprint}" + (f"~{fingerprint_of(grid)}" if grid else "")


def index_id(catalog: FeatureView, fingerprint: str) -> str:
    """Returns the id of an index of a view's entities, which has that view's store and owner."""
    return f"{view_id(catalog)}{_INDEX_MARK}{fingerprint}"


def is_index(online_id: str) -> bool:
    """Whether the cells under an id are the chunks of an index, instead of entities."""
    return _INDEX_MARK in online_id


def base_view_id(online_id: str) -> str:
    """Returns the id without its grid or index."""
    return online_id.partition("~")[0]


def first_version_number(online_id: str) -> int:
    """Grid copies count from a high number, so that a logged position tells which one was read."""
    return _FIRST_GRID_VERSION if "~" in online_id else 1


def online_views(plan: ServicePlan) -> dict[str, FeatureView]:
    """Returns everything that a plan may read from the online store, by id."""
    return {
        view_id(each.view, grid): each.view for each in plan.views for grid in (None, plan.grid)
    }
