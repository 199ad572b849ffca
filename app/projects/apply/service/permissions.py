"""Checks a caller's permission to read referenced resources and to apply changes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.kinds import KINDS
from tondo.app.catalog.names import assign_stored_names
from tondo.app.catalog.namespaces import GLOBAL_KINDS
from tondo.app.catalog.reads import input_addresses, is_under_any_root
from tondo.app.catalog.resources import Resource, read_document, resource_from_definition
from tondo.app.catalog.store import Catalog
from tondo.app.installation.settings import Settings
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.change_permissions import ChangePermissions, required_role_for_kind
from tondo.app.operations.permissions import require_role
from tondo.app.operations.project_lookup import resource_project
from tondo.app.projects.apply.service.applying import PlannedChange
from tondo.app.projects.user_code import check_resource_code, resolve_model_code
from tondo.features.definitions.sources import Source
from tondo.serving.errors import Forbidden


def resolve_resources(
    platform: MetadataAndLake, caller: Identity, documents: Sequence[Any]
) -> list[Resource]:
    """Parses resources, resolves their names, and checks access to their inputs and code.

    In-process callers pass ``Resource`` objects, which retain their origin path. An origin in a
    serialized document is ignored, because the platform executes the code at that path.
    """
    resources = [
        document if isinstance(document, Resource) else _parse_document(document, index)
        for index, document in enumerate(documents)
    ]
    with platform.catalog() as catalog:
        current_resources = _resources_by_address(catalog)
    for project in {document.project for document in resources}:
        require_role(caller, Role.VIEWER, project)
    former_resources, resolved_resources = _former_resources(platform, caller), []
    for resource in assign_stored_names(
        resources, current_resources.values(), caller, former_resources
    ):
        existing_resource = current_resources.get(resource.address)
        if existing_resource is not None:
            require_role(caller, Role.VIEWER, resource_project(existing_resource, {}))
        origin = resource.origin or (existing_resource.origin if existing_resource else "")
        resolved_resources.append(
            resolve_model_code(platform, caller, resource, existing_resource)
            if resource.kind == "ModelFamily"
            else replace(resource, origin=origin)
        )
    check_resource_code(platform, caller, resolved_resources)
    if caller.may(Role.OPERATOR, ALL_PROJECTS):
        return resolved_resources
    _check_external_locations(platform.settings, caller, resolved_resources)
    applied_resources = [*former_resources, *current_resources.values()]
    permissions = ChangePermissions(
        [*current_resources.values(), *resolved_resources],
        tables=platform.tables(),
        applied=applied_resources,
    )
    for resource in resolved_resources:
        for role, project in permissions.needs(resource):
            is_read = project != ALL_PROJECTS or role is Role.VIEWER
            if is_read and not caller.may(Role.VIEWER, project):
                raise Forbidden(
                    f"{resource.address} refers to a table or resource outside of your projects",
                    "Check its tables and references, or ask an operator to apply it.",
                )
    return resolved_resources


def check_source_readable(platform: MetadataAndLake, caller: Identity, source: Source) -> None:
    """Raises Forbidden unless the caller may read the table of a source that is not applied."""
    if caller.may(Role.OPERATOR, ALL_PROJECTS):
        return
    if source.at is not None:
        _check_external_locations(platform.settings, caller, [resource_from_definition(source)])
    if not source.has_lake_table:
        return
    with platform.catalog() as catalog:
        resources = [*_resources_by_address(catalog).values()]
    applied_resources = [*_former_resources(platform, caller), *resources]
    permissions = ChangePermissions(resources, tables=platform.tables(), applied=applied_resources)
    if not all(caller.may(*role) for role in permissions.reading_table(source.table)):
        raise Forbidden(
            f"source {source.name!r}: {source.table} is not a table in one of your projects",
            "Check the name, or apply the source and ingest its rows. To read a view that another "
            "project shares, pass a reference such as 'project/view:*'.",
        )


def _parse_document(document: Any, index: int) -> Resource:
    resource = read_document(document, f"resources[{index}]")
    return replace(resource, project=resource_project(resource, {}), origin="")


def _former_resources(platform: MetadataStores, caller: Identity) -> list[Resource]:
    """Returns deleted and replaced resources, whose names stay reserved for their projects."""
    if caller.may(Role.OWNER, ALL_PROJECTS):
        return []
    with platform.catalog() as catalog:
        kinds = (kind for kind in KINDS if kind not in GLOBAL_KINDS)
        return [resource for kind in kinds for resource in catalog.replaced(kind)]


def _check_external_locations(
    settings: Settings, caller: Identity, resources: Sequence[Resource]
) -> None:
    """Raises Forbidden if the caller may not read an external table. Call before opening it."""
    allowed_prefixes = [
        prefix.strip() for prefix in settings.lake.outside.split(",") if prefix.strip()
    ]
    for address in set[str]().union(*map(input_addresses, resources)):
        if not is_under_any_root(address, allowed_prefixes):
            raise Forbidden(
                f"{caller.name} does not have permission to read {address}",
                "Ask an operator to apply it or to add the location to the lake.outside setting.",
            )


def _resources_by_address(catalog: Catalog) -> dict[str, Resource]:
    return {stored.resource.address: stored.resource for stored in catalog.list()}


def authorize_change(platform: MetadataAndLake, caller: Identity, change: PlannedChange) -> None:
    """Raises Forbidden unless the caller has permission to make every change in the plan."""
    if caller.may(Role.OPERATOR, ALL_PROJECTS):
        return
    with platform.catalog() as catalog:
        current_resources = _resources_by_address(catalog)
    resources = {resource.address: resource for resource in change.resources}
    with platform.gallery() as registry:
        families = registry.families()
    former_resources = _former_resources(platform, caller)
    applied_resources = [*former_resources, *current_resources.values()]
    permissions = ChangePermissions(
        [*current_resources.values(), *change.resources],
        families,
        platform.tables(),
        applied_resources,
    )
    former_owners = {item.address: item.project for item in former_resources}
    for item in change.planned["changes"]:
        address = f"{item['kind']}/{item['name']}"
        if item["action"] == "unchanged":
            continue
        if address in current_resources:
            require_role(
                caller,
                required_role_for_kind(item["kind"]),
                resource_project(current_resources[address], {}),
            )
        elif item["kind"] == "ModelFamily" and item["name"] in families:
            # The new family would take over the versions already registered under this name.
            require_role(caller, Role.OWNER, former_owners.get(address, ALL_PROJECTS))
        for role, project in permissions.needs(resources[address]) if address in resources else ():
            require_role(caller, role, project)
