"""Operations that search and describe features."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Annotated

from pydantic import Field

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.store import Catalog
from tondo.app.data.discovery.results import (
    Description,
    FeatureDescription,
    FeatureMatches,
    ViewDescription,
)
from tondo.app.data.discovery.service.describe import describe as describe_in
from tondo.app.data.discovery.service.graph import owner_addresses
from tondo.app.data.discovery.service.index import FeatureFilters
from tondo.app.data.discovery.service.search import open_applied_index, search_index
from tondo.app.data.features import describe_state, latest_statistics, stored_source
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    Accepts,
    Internal,
    Option,
    doc,
)
from tondo.app.operations.permissions import not_found_error, scope_to_caller
from tondo.app.operations.project_lookup import subject_project_lookup
from tondo.app.projects.user_code import describe_code


@operation("GET", "/features", Role.VIEWER, Scope.CHOSEN, python="_search_features(text)")
def search_features(
    platform: Platform,
    who: Identity,
    text: Annotated[str, Field(description="Keywords to search for. All must match.")] = "",
    owner: Annotated[str | None, doc("Filter by owner.")] = None,
    tag: Annotated[str | None, doc("Filter by tag.")] = None,
    entity: Annotated[
        str | None, Accepts("name", "str | Entity | None"), doc("Filter by entity.")
    ] = None,
    source: Annotated[
        str | None, Accepts("name", "str | Source | None"), doc("Filter by source.")
    ] = None,
    deprecated: Annotated[
        bool | None,
        doc("Only deprecated features, or only the others."),
        Option("--deprecated/--current"),
    ] = None,
    offset: Annotated[int, Field(ge=0), Internal()] = 0,
    limit: Annotated[int, Field(ge=1, le=10_000), Internal()] = 100,
) -> FeatureMatches:
    """Returns the matching features, best match first, and the total count."""
    filters = FeatureFilters(owner, tag, entity, source, deprecated)
    with open_applied_index(platform) as discovery:
        if who.may(Role.VIEWER, ALL_PROJECTS):
            return search_index(discovery, text, filters, limit, offset)
        matches = search_index(discovery, text, filters)
    with platform.catalog() as catalog:
        projects = _projects_by_view(catalog)
    rows = [
        row for row in matches["features"] if who.may(Role.VIEWER, projects.get(row["view"], ""))
    ]
    page = rows[offset : offset + limit]
    return {"features": page, "total": len(rows), "meant": "", "findings": []}


@operation("GET", "/description", Role.VIEWER, Scope.CHOSEN, python="describe(ref=of)")
def describe(
    platform: Platform,
    who: Identity,
    of: Annotated[
        str,
        Accepts("applied", "str | Definition | CanvasModel"),
        doc("A view, service, source or model, or `view:feature` or `source.column`."),
    ],
    code: Annotated[bool, Field(description="Include the stored functions or query.")] = False,
) -> Description:
    """Describes a view, feature, service, source, column or model, including its consumers.

    ``usersElsewhere`` is the number of consumers in projects that the caller cannot access.
    """
    try:
        with open_applied_index(platform) as discovery:
            description = describe_in(
                discovery, scope_to_caller(platform, who).resolve_reference(of)
            )
    except NotFound:
        if who.may(Role.VIEWER, ALL_PROJECTS):
            raise
        raise not_found_error("", of) from None
    if not node_filter(platform, who)(_lineage_name(description)):
        raise not_found_error("", of)
    if "view" in description:
        add_statistics(platform.home, description)
    if code:
        description["code"] = describe_code(platform, who, description)
    if "derived" in description:
        description["state"] = describe_state(
            platform, stored_source(platform, description["source"])
        )
    redact_consumers(platform, who, description)
    return description


def _lineage_name(description: Description) -> str:
    if "ref" in description:
        return f"feature/{description['ref']}"
    if "view" in description:
        return f"feature/{description['view']}"
    if "service" in description:
        return f"service/{description['service']}"
    if "column" in description:
        return f"column/{description['column']}"
    if "model" in description:
        return f"model/{description['model']}"
    return f"source/{description['source']}"


def add_statistics(home: Home, description: FeatureDescription | ViewDescription) -> None:
    """Adds the stored statistics to a description, if there are any."""
    view, fingerprint = description["view"], description["fingerprint"]
    feature = description["feature"] if "ref" in description else None
    if statistics := latest_statistics(home, view, fingerprint, feature):
        description["statistics"] = statistics


def node_filter(platform: MetadataStores, caller: Identity) -> Callable[[str], bool]:
    """Returns a predicate for whether the caller can access a lineage node."""
    lookup_project = subject_project_lookup(platform)

    def is_visible(node: str) -> bool:
        addresses = owner_addresses(node)
        project = next(filter(None, map(lookup_project, addresses)), "")
        return not addresses or caller.may(Role.VIEWER, project)

    return is_visible


def redact_consumers(platform: MetadataStores, caller: Identity, description: Description) -> None:
    """Replaces the consumers that the caller cannot access with a count in ``usersElsewhere``."""
    is_visible, hidden_count = node_filter(platform, caller), 0
    if "services" in description:
        services = description["services"]
        description["services"] = [name for name in services if is_visible(f"service/{name}")]
        hidden_count += len(services) - len(description["services"])
    if "models" in description:
        models = description["models"]
        description["models"] = [name for name in models if is_visible(f"model/{name}")]
        hidden_count += len(models) - len(description["models"])
    if "derivedSources" in description:
        sources = description["derivedSources"]
        description["derivedSources"] = [name for name in sources if is_visible(f"source/{name}")]
        hidden_count += len(sources) - len(description["derivedSources"])
    deployments = description["deployments"]
    description["deployments"] = [d for d in deployments if is_visible(f"deployment/{d['name']}")]
    description["usersElsewhere"] = (
        hidden_count + len(deployments) - len(description["deployments"])
    )


def _projects_by_view(catalog: Catalog) -> Mapping[str, str]:
    """Maps each view's name to its project."""
    views = catalog.resources("FeatureView", "RequestView")
    return {view.name: view.project for view in views}
