"""Routes of features."""

from __future__ import annotations

from typing import Annotated

from fastapi import Query

from tondo.app.access.roles import Role
from tondo.app.api.routing import Caller, Installed, Routes
from tondo.app.discovery import operations
from tondo.app.discovery.results import FeatureDescription, LineageGraph, ViewDescription
from tondo.app.discovery.service.describe import describe_feature, describe_view
from tondo.app.discovery.service.graph import graph_of
from tondo.app.discovery.service.search import applied_features
from tondo.app.operations.declaring import Scope

routes = Routes("Features")


@routes.add("GET", "/views/{view}", Role.VIEWER)
def show_view(
    platform: Installed, who: Caller, view: str, feature: str = ""
) -> FeatureDescription | ViewDescription:
    """A feature view, or one of its features, with its statistics, lineage and users.

    ``usersElsewhere`` counts users in projects that the caller may not see.
    """
    with applied_features(platform) as known:
        description = (
            describe_feature(known, view, feature) if feature else describe_view(known, view)
        )
    operations.add_statistics(platform.home, description)
    operations.hide_other_users(platform, who, description)
    return description


@routes.add("GET", "/lineage", Role.VIEWER, Scope.CHOSEN)
def lineage(
    platform: Installed,
    who: Caller,
    of: Annotated[str, Query(description="Such as `feature/VIEW:*` or `column/SOURCE.COLUMN`.")],
) -> LineageGraph:
    """Everything that a thing is made of, and everything that depends on it, as a graph."""
    with applied_features(platform) as known:
        return graph_of(known.index, of, operations.sees(platform, who))
