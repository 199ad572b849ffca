"""Checks a caller's permission to read referenced resources and to apply changes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.catalog.kinds import KINDS
from tondo.app.catalog.names import with_own_names
from tondo.app.catalog.namespaces import GLOBAL_KINDS
from tondo.app.catalog.reads import addresses_read, is_within
from tondo.app.catalog.resources import Resource, read_document
from tondo.app.catalog.store import Catalog
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import Settings
from tondo.app.operations.permissions import require_role
from tondo.app.operations.project_lookup import resource_project
from tondo.app.operations.reach import ChangePermissions, required_role_for_kind
from tondo.app.projects.service.applying import PlannedChange
from tondo.serving.errors import Forbidden


def resolve_resources(
    platform: Platform, who: Identity, documents: Sequence[Any]
) -> list[Resource]:
    """Parses resources, resolves their names, and checks that the caller may read their inputs.

    In-process callers pass ``Resource`` objects, which retain their origin path. An origin in a
    serialized document is ignored, because the platform executes the code at that path.
    """
    resources = [
        each if isinstance(each, Resource) else _parse_document(each, number)
        for number, each in enumerate(documents)
    ]
    with platform.catalog() as catalog:
        current = _resources_by_address(catalog)
    for project in {each.project for each in resources}:
        require_role(who, Role.VIEWER, project)
    former, resolved = _former_resources(platform, who), []
    for resource in with_own_names(resources, current.values(), who, former):
        existing = current.get(resource.address)
        resolved.append(
            replace(resource, origin=resource.origin or (existing.origin if existing else ""))
        )
        if existing is not None:
            require_role(who, Role.VIEWER, resource_project(existing, {}))
    if who.may(Role.OPERATOR, EVERYWHERE):
        return resolved
    _check_external_locations(platform.settings, who, resolved)
    applied = [*former, *current.values()]
    permissions = ChangePermissions(
        [*current.values(), *resolved], tables=platform.tables(), applied=applied
    )
    for resource in resolved:
        for role, project in permissions.needs(resource):
            is_read = project != EVERYWHERE or role is Role.VIEWER
            if is_read and not who.may(Role.VIEWER, project):
                raise Forbidden(
                    f"{resource.address} refers to a table or resource outside of your projects",
                    "Check its tables and references, or ask an operator to apply it.",
                )
    return resolved


def _parse_document(document: Any, number: int) -> Resource:
    resource = read_document(document, f"resources[{number}]")
    return replace(resource, project=resource_project(resource, {}), origin="")


def _former_resources(platform: Platform, who: Identity) -> list[Resource]:
    """Returns deleted and replaced resources, whose names stay reserved for their projects."""
    if who.may(Role.OWNER, EVERYWHERE):
        return []
    with platform.catalog() as catalog:
        kinds = (kind for kind in KINDS if kind not in GLOBAL_KINDS)
        return [resource for kind in kinds for resource in catalog.replaced(kind)]


def _check_external_locations(
    settings: Settings, who: Identity, resources: Sequence[Resource]
) -> None:
    """Raises Forbidden if the caller may not read an external table. Call before opening it."""
    allowed = [prefix.strip() for prefix in settings.lake.outside.split(",") if prefix.strip()]
    for address in set[str]().union(*map(addresses_read, resources)):
        if not is_within(address, allowed):
            raise Forbidden(
                f"{who.name} does not have permission to read {address}",
                "Ask an operator to apply it or to add the location to the lake.outside setting.",
            )


def _resources_by_address(catalog: Catalog) -> dict[str, Resource]:
    return {stored.resource.address: stored.resource for stored in catalog.list()}


def authorize_change(platform: Platform, who: Identity, change: PlannedChange) -> None:
    """Raises Forbidden unless the caller has permission to make every change in the plan."""
    if who.may(Role.OPERATOR, EVERYWHERE):
        return
    with platform.catalog() as catalog:
        current = _resources_by_address(catalog)
    resources = {resource.address: resource for resource in change.resources}
    with platform.gallery() as gallery:
        families = gallery.families()
    former = _former_resources(platform, who)
    applied = [*former, *current.values()]
    permissions = ChangePermissions(
        [*current.values(), *change.resources], families, platform.tables(), applied
    )
    last_owner = {item.address: item.project for item in former}
    for item in change.planned["changes"]:
        address = f"{item['kind']}/{item['name']}"
        if item["action"] == "unchanged":
            continue
        if address in current:
            require_role(
                who, required_role_for_kind(item["kind"]), resource_project(current[address], {})
            )
        elif item["kind"] == "ModelFamily" and item["name"] in families:
            # The new family would take over the versions already registered under this name.
            require_role(who, Role.OWNER, last_owner.get(address, EVERYWHERE))
        for role, project in permissions.needs(resources[address]) if address in resources else ():
            require_role(who, role, project)
