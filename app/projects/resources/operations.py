"""Operations that list, show and delete resources."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated

from pydantic import Field

from tondo.app.access.hints import adapt_hint_to_role
from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.dependents import find_dependents
from tondo.app.catalog.documents import to_resource_document
from tondo.app.catalog.experiment_status import has_stopped
from tondo.app.catalog.history import resource_history
from tondo.app.catalog.kinds import parse_kind
from tondo.app.catalog.resources import Resource, StoredResource
from tondo.app.catalog.results import (
    ResourceDocument,
    ResourceEvent,
)
from tondo.app.catalog.visibility import Visibility, format_dependents
from tondo.app.control.client import control
from tondo.app.control.warnings.replaced_sources import retention_warnings
from tondo.app.errors import Conflict
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs import refresh_run_state, with_usage
from tondo.app.operations.change_permissions import required_role_for_kind
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    ResourceKind,
    ResourceName,
)
from tondo.app.operations.permissions import filter_visible, require_role
from tondo.app.operations.project_lookup import projects_by_family, resource_project
from tondo.app.operations.project_quotas import projects_under_quota
from tondo.app.projects.resources.results import DeletedResource, ResourceDetails
from tondo.features.findings import Finding
from tondo.features.findings.reporting import stop_on_errors
from tondo.features.findings.results import with_findings

_LOCK_HOLDER = "the control API"


@operation("GET", "/resources/{kind}", Role.VIEWER, Scope.CHOSEN, python="_list_resources(kind)")
def list_resources(
    platform: Platform,
    who: Identity,
    kind: str,
    project: str = "",
    after: Annotated[str, Field(description="The last resource name on the previous page.")] = "",
    limit: Annotated[int, Field(ge=1, le=10_000)] = 1_000,
) -> list[ResourceDocument]:
    """Lists the resources of a kind that are visible to the caller, sorted by name."""
    family_projects = projects_by_family(platform)
    with platform.catalog() as catalog:
        stored_resources = catalog.list(parse_kind(kind))
    page = []
    for entry in stored_resources:
        owning_project = resource_project(entry.resource, family_projects)
        projects = projects_under_quota(who, entry.resource) or {owning_project}
        is_visible = any(project in ("", name) and who.may(Role.VIEWER, name) for name in projects)
        if entry.resource.name > after and is_visible:
            page.append(_document_for_caller(platform, who, entry))
            if len(page) == limit:
                break
    return page


@operation("GET", "/resources/{kind}/{name}", Role.VIEWER, python="resource(kind, name)")
def show(
    platform: Platform, who: Identity, kind: ResourceKind, name: ResourceName
) -> ResourceDetails:
    """Returns a resource with its status and history (``events``)."""
    with platform.catalog() as catalog:
        stored_resource = catalog.get(parse_kind(kind), name)
        events = resource_history(catalog, stored_resource.resource.kind, name)
    return {
        **_document_for_caller(platform, who, stored_resource),
        "events": visible_events(who, events),
    }


def _document_for_caller(
    platform: Platform, identity: Identity, stored_resource: StoredResource
) -> ResourceDocument:
    """Builds a resource's document for a caller. Quota usage covers only visible projects."""
    if stored_resource.resource.kind == "Quota":
        quota = with_usage(platform, stored_resource)
        usage = filter_visible(quota.status.detail["used"], identity, lambda row: row["project"])
        status = replace(quota.status, detail={**quota.status.detail, "used": usage})
        return to_resource_document(replace(quota, status=status))
    document = to_resource_document(refresh_run_state(platform, stored_resource))
    for condition in document["status"]["conditions"]:
        if condition["hint"]:
            condition["hint"] = adapt_hint_to_role(
                identity, condition["hint"], stored_resource.resource.project
            )
    return document


@operation(
    "DELETE", "/resources/{kind}/{name}", Role.DEVELOPER, python="delete(kind, name) -> None"
)
def delete(
    platform: Platform, who: Identity, kind: ResourceKind, name: ResourceName
) -> DeletedResource:
    """Deletes a resource, unless other resources depend on it."""
    with platform.catalog() as catalog:
        resource = catalog.get(parse_kind(kind), name).resource
    require_role(
        who,
        required_role_for_kind(resource.kind),
        resource_project(resource, projects_by_family(platform)),
    )
    _check_hidden_dependents(platform, who, resource)
    warnings = _deletion_warnings(platform, resource) if resource.kind == "Source" else []
    stop_on_errors(warnings, "nothing was deleted")
    with control(platform, _LOCK_HOLDER) as control_plane:
        arguments = {"kind": resource.kind, "name": name, "actor": whoami()}
        control_plane.ask("delete", arguments)
    result: DeletedResource = {"deleted": resource.address, "findings": []}
    return with_findings(result, warnings)


def _deletion_warnings(platform: MetadataAndLake, source: Resource) -> list[Finding]:
    with platform.catalog() as catalog:
        sources = catalog.resources("Source")
    other_sources = [each for each in sources if each.name != source.name]
    return list(retention_warnings(sources, other_sources, platform.tables()))


def _check_hidden_dependents(
    platform: MetadataStores, identity: Identity, resource: Resource
) -> None:
    """Raises Conflict if a resource that the caller cannot see depends on ``resource``.

    This runs before the control plane's own check, whose error would reveal the dependent's name.
    """
    if identity.may(Role.VIEWER, ALL_PROJECTS):
        return
    with platform.catalog() as catalog:
        active_resources = [stored.resource for stored in catalog.list() if not has_stopped(stored)]
    visibility = Visibility(identity, active_resources)
    hidden_addresses = {
        each.address for each in active_resources if not visibility.is_visible(each)
    }
    dependents = find_dependents(resource, active_resources)
    if hidden_addresses.intersection(dependents):
        raise Conflict(
            f"{resource.address} is needed by {format_dependents(dependents, hidden_addresses)}",
            "Ask an operator which project depends on this resource.",
        )


def visible_events(identity: Identity, events: Sequence[ResourceEvent]) -> list[ResourceEvent]:
    """Returns the part of a resource's history that the caller may view.

    History is cut off at the last event from a project that the caller cannot access.
    """
    allowed_events: list[ResourceEvent] = []
    for event in events:
        allowed_events.append(event)
        if "project" in event and not identity.may(Role.VIEWER, event["project"]):
            allowed_events.clear()
    return allowed_events
