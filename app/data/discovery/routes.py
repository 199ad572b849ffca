"""HTTP routes for feature views and lineage."""

from __future__ import annotations

from typing import Annotated

from fastapi import Query

from tondo.app.access.roles import Role
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.data.discovery import operations
from tondo.app.data.discovery.results import FeatureDescription, LineageGraph, ViewDescription
from tondo.app.data.discovery.service.describe import describe_feature, describe_view
from tondo.app.data.discovery.service.graph import build_lineage_graph
from tondo.app.data.discovery.service.search import open_applied_index
from tondo.app.operations.declaring import Scope

routes = RouteGroup("Features")


@routes.add("GET", "/views/{view}", Role.VIEWER)
def show_view(
    platform: PlatformDep, who: Caller, view: str, feature: str = ""
) -> FeatureDescription | ViewDescription:
    """Returns a view, or one of its features, with its statistics, lineage and consumers.

    ``usersElsewhere`` is the number of consumers in projects that the caller cannot access.
    """
    with open_applied_index(platform) as discovery:
        description = (
            describe_feature(discovery, view, feature)
            if feature
            else describe_view(discovery, view)
        )
    operations.add_statistics(platform.home, description)
    operations.redact_consumers(platform, who, description)
    return description


@routes.add("GET", "/lineage", Role.VIEWER, Scope.CHOSEN)
def lineage(
    platform: PlatformDep,
    who: Caller,
    of: Annotated[str, Query(description="A node: `feature/VIEW:*` or `column/SOURCE.COLUMN`.")],
) -> LineageGraph:
    """Returns the graph of a node's upstream and downstream dependencies."""
    with open_applied_index(platform) as discovery:
        return build_lineage_graph(discovery.index, of, operations.node_filter(platform, who))
