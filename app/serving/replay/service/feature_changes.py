"""Finds a model's inputs, and decides how fresh a candidate's views are."""

from __future__ import annotations

from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.training.package import Package


def model_inputs(package: Package) -> set[str]:
    """Returns the output columns that a model reads."""
    return {name for column in package.manifest.columns for name in column.expr.names()}


def position_roles(served: ServicePlan, candidate: ServicePlan) -> dict[str, str]:
    """Maps a candidate's roles to the served roles whose positions apply to their events."""
    roles = {}
    for view in candidate.views:
        scores = {
            other.role: (other.role == view.role, other.key_columns == view.key_columns)
            for other in served.views
            if _shares_positions(other, view)
        }
        if scores:
            roles[view.role] = max(scores, key=scores.__getitem__)
    return roles


def _shares_positions(served: ViewPlan, candidate: ViewPlan) -> bool:
    old, new = served.view.source, candidate.view.source
    return old.table == new.table and new.stream in (None, old.stream)
