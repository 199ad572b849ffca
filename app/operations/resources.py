"""Resources: listed, planned, applied, deleted and brought back."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.hints import hint_for
from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.catalog.dependents import dependents_of
from tondo.app.catalog.documents import document_of
from tondo.app.catalog.experiment_status import has_stopped
from tondo.app.catalog.history import history_of
from tondo.app.catalog.kinds import KINDS, kind_of
from tondo.app.catalog.names import with_own_names
from tondo.app.catalog.namespaces import GLOBAL_KINDS
from tondo.app.catalog.reads import addresses_read, is_within
from tondo.app.catalog.resources import DEFINITIONS, Resource, Stored, read_document
from tondo.app.catalog.visibility import Visibility, list_dependents
from tondo.app.control.client import control
from tondo.app.control.warnings.replaced_sources import retention_warnings
from tondo.app.errors import BadInput, Conflict
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.permissions import Data, refuse_without, visible, without_names
from tondo.app.operations.project_quotas import limited_projects
from tondo.app.operations.reach import Reach, role_for
from tondo.app.operations.subjects import families_in, home_of
from tondo.app.projects.service.applying import (
    PlannedChange,
    changing,
    check,
    diff_resources,
    plan_resources,
    undoing,
)
from tondo.app.runs.service.runs import document
from tondo.serving.errors import Forbidden

_WHO = "the control API"


class Wanted(BaseModel):
    """Resources in the form of ``tondo get -o json``."""

    model_config = ConfigDict(extra="forbid")

    resources: Annotated[
        list[Any], Field(max_length=20_000, description="In the form in which they are shown.")
    ]
    whole: Annotated[
        list[str], Field(description="Projects of which these are all: others are deleted.")
    ] = []


class Application(Wanted):
    """Resources to apply."""

    planned_at: Annotated[
        int | None,
        Field(alias="plannedAt", description="The position of the plan that was agreed to."),
    ] = None
    reason: str = ""


class Undoing(BaseModel):
    """Which generation to bring back; by default the one before the current."""

    model_config = ConfigDict(extra="forbid")

    to: Annotated[int | None, Field(ge=1)] = None
    reason: str = ""
    dry_run: Annotated[bool, Field(alias="dryRun", description="Only show the changes.")] = False


@operation("GET", "/resources/{kind}", Role.VIEWER, Scope.CHOSEN)
def list_resources(
    platform: Platform,
    who: Identity,
    kind: str,
    project: str = "",
    after: Annotated[str, Field(description="The last name of the page before.")] = "",
    limit: Annotated[int, Field(ge=1, le=10_000)] = 1_000,
) -> list[Data]:
    """The resources of a kind that the caller may see, by name."""
    families = families_in(platform)
    with platform.catalog() as catalog:
        stored = catalog.list(kind_of(kind))
    page = []
    for each in stored:
        home = home_of(each.resource, families)
        homes = limited_projects(who, each.resource) or {home}
        is_visible = any(project in ("", one) and who.may(Role.VIEWER, one) for one in homes)
        if each.resource.name > after and is_visible:
            page.append(_shown(platform, who, each))
            if len(page) == limit:
                break
    return page


@operation("GET", "/resources/{kind}/{name}", Role.VIEWER)
def show(platform: Platform, who: Identity, kind: str, name: str) -> Data:
    """A resource with its status and history."""
    with platform.catalog() as catalog:
        stored = catalog.get(kind_of(kind), name)
        events = history_of(catalog, stored.resource.kind, name)
    return {**_shown(platform, who, stored), "events": own_events(who, events)}


def _shown(platform: Platform, who: Identity, stored: Stored) -> Data:
    """A resource; a quota says only of projects that the caller may see what they use."""
    shown = document(platform, stored)
    if stored.resource.kind == "Quota":
        used = visible(shown["status"]["used"], who, lambda row: row["project"])
        return {**shown, "status": {**shown["status"], "used": used}}
    for condition in shown["status"].get("conditions", ()):
        if condition.get("hint"):
            condition["hint"] = hint_for(who, condition["hint"], stored.resource.project)
    return shown


@operation("DELETE", "/resources/{kind}/{name}", Role.DEVELOPER)
def delete(platform: Platform, who: Identity, kind: str, name: str) -> Data:
    """Removes a resource that no other needs."""
    with platform.catalog() as catalog:
        resource = catalog.get(kind_of(kind), name).resource
    refuse_without(who, role_for(resource.kind), home_of(resource, families_in(platform)))
    _refuse_hidden_dependents(platform, who, resource)
    warnings = _deletion_warnings(platform, resource) if resource.kind == "Source" else []
    with control(platform, _WHO) as commands:
        about = {"kind": resource.kind, "name": name, "actor": whoami()}
        commands.ask("delete", about)
    return {"deleted": resource.address, "warnings": warnings}


def _deletion_warnings(platform: Platform, source: Resource) -> list[str]:
    with platform.catalog() as catalog:
        sources = catalog.resources("Source")
    others = [each for each in sources if each.name != source.name]
    return list(retention_warnings(sources, others, platform.tables()))


@operation("POST", "/resources/{kind}/{name}/undo", Role.DEVELOPER)
def undo(platform: Platform, who: Identity, kind: str, name: str, request: Undoing) -> Data:
    """Brings back the earlier spec of a resource, as a new generation."""
    with undoing(_as_caller(platform, who), kind_of(kind), name, request.to, _WHO) as (
        generation,
        change,
    ):
        _refuse_changes(platform, who, change)
        about = {"generation": generation, "fields": change.fields()}
        only_shown = request.dry_run or change.is_empty
        done = change.planned if only_shown else change.apply(reason=request.reason)
        return {**_for(who, done), **about}


@operation("POST", "/plan", Role.VIEWER, Scope.CHOSEN, changes=False)
def plan(platform: Platform, who: Identity, wanted: Wanted) -> Data:
    """What applying resources would change, and the consequences."""
    resources = _read(platform, who, wanted)
    return _for(who, plan_resources(_as_caller(platform, who), resources, wanted.whole))


@operation("POST", "/diff", Role.VIEWER, Scope.CHOSEN, changes=False)
def diff(platform: Platform, who: Identity, wanted: Wanted) -> Data:
    """What applying resources would change, field by field."""
    resources = _read(platform, who, wanted)
    return _for(who, diff_resources(_as_caller(platform, who), resources, wanted.whole))


@operation("POST", "/apply", Role.DEVELOPER, Scope.CHOSEN)
def apply(platform: Platform, who: Identity, wanted: Application) -> Data:
    """Applies resources, all or none."""
    resources = _read(platform, who, wanted)
    with changing(_as_caller(platform, who), resources, wanted.whole, _WHO) as change:
        _refuse_changes(platform, who, change)
        if change.is_empty:
            return _for(who, change.planned)
        return _for(who, change.apply(wanted.planned_at, wanted.reason))


@operation("GET", "/definitions", Role.VIEWER, Scope.CHOSEN)
def definitions(platform: Platform, who: Identity) -> list[Data]:
    """Every feature definition that the caller may see, with the replaced versions of views."""
    with platform.catalog() as catalog:
        current = [stored.resource for stored in catalog.list(*DEFINITIONS)]
        replaced = catalog.replaced("FeatureView")
        visibility = Visibility(who, catalog.resources("Project"))
    return [
        document_of(Stored(resource, 0, 0, 0, 0))
        for resource in (*replaced, *current)
        if visibility.includes(resource)
    ]


def _read(platform: Platform, who: Identity, wanted: Wanted) -> list[Resource]:
    """The wanted resources, each with the file that it was applied from on this machine, if any.

    A plan reveals nothing about projects that the caller may not see.
    """
    resources = wanted_resources(platform, who, wanted.resources)
    _check_whole(wanted.whole, resources)
    check(platform, resources)
    return resources


def wanted_resources(platform: Platform, who: Identity, documents: Sequence[Any]) -> list[Resource]:
    """Resources under names of their own projects, which read only what the caller may see."""
    resources = [
        read_document(each, f"resources[{number}]") for number, each in enumerate(documents)
    ]
    current = _current(platform)
    placed = [replace(each, project=home_of(each, {})) for each in resources]
    for project in {each.project for each in placed}:
        refuse_without(who, Role.VIEWER, project)
    former, named = _former(platform, who), []
    for resource in with_own_names(placed, current.values(), who, former):
        known = current.get(resource.address)
        named.append(replace(resource, origin=known.origin if known else ""))
        if known is not None:
            refuse_without(who, Role.VIEWER, home_of(known, {}))
    _refuse_addresses(platform, who, named)
    applied = [*former, *current.values()]
    reach = Reach([*current.values(), *named], tables=platform.tables(), applied=applied)
    for resource in named:
        for role, project in reach.needs(resource):
            is_read = project != EVERYWHERE or role is Role.VIEWER
            if is_read and not who.may(Role.VIEWER, project):
                raise Forbidden(
                    f"{resource.address} refers to a table or resource outside of your projects",
                    "Check its tables and references, or ask an operator to apply it.",
                )
    return named


def _as_caller(platform: Platform, who: Identity) -> Platform:
    """The installation, whose plans then leave out what is hidden from the caller."""
    return replace(platform, identity=who)


def _former(platform: Platform, who: Identity) -> list[Resource]:
    """Deleted and replaced resources, whose names only developers of their projects may reuse."""
    if who.may(Role.OWNER, EVERYWHERE):
        return []
    with platform.catalog() as catalog:
        kinds = (kind for kind in KINDS if kind not in GLOBAL_KINDS)
        return [resource for kind in kinds for resource in catalog.replaced(kind)]


def _refuse_hidden_dependents(platform: Platform, who: Identity, resource: Resource) -> None:
    """Raises Conflict if a hidden resource needs this one; the control plane would name it."""
    if who.may(Role.VIEWER, EVERYWHERE):
        return
    with platform.catalog() as catalog:
        others = [stored.resource for stored in catalog.list() if not has_stopped(stored)]
    visibility = Visibility(who, others)
    hidden = {each.address for each in others if not visibility.includes(each)}
    dependents = dependents_of(resource, others)
    if hidden.intersection(dependents):
        raise Conflict(
            f"{resource.address} is needed by {list_dependents(dependents, hidden)}",
            "Ask an operator which project uses it.",
        )


def _refuse_addresses(platform: Platform, who: Identity, resources: Sequence[Resource]) -> None:
    """Raises Forbidden for places outside that only operators may read, before they are opened."""
    allowed = [
        place.strip() for place in platform.settings.lake.outside.split(",") if place.strip()
    ]
    for address in set[str]().union(*map(addresses_read, resources)):
        if not who.may(Role.OPERATOR, EVERYWHERE) and not is_within(address, allowed):
            raise Forbidden(
                f"{who.name} may not read {address}",
                "An operator can apply it, or add the place to the setting lake.outside.",
            )


def own_events(who: Identity, events: Sequence[Data]) -> list[Data]:
    """The latest events, back to one from a project that the caller may not see."""
    latest: list[Data] = []
    for event in events:
        latest.append(event)
        if "project" in event and not who.may(Role.VIEWER, event["project"]):
            latest.clear()
    return latest


def _current(platform: Platform) -> dict[str, Resource]:
    with platform.catalog() as catalog:
        return {stored.resource.address: stored.resource for stored in catalog.list()}


def _check_whole(whole: Sequence[str], resources: Sequence[Resource]) -> None:
    for project in whole:
        if not any(each.address == f"Project/{project}" for each in resources):
            raise BadInput(
                f"the resources are all of project {project}, but it is not among them",
                f"Add Project/{project}, or leave it out of whole.",
            )


def _refuse_changes(platform: Platform, who: Identity, change: PlannedChange) -> None:
    """Raises Forbidden if a caller may not make one of the changes."""
    current = _current(platform)
    resources = {resource.address: resource for resource in change.resources}
    with platform.gallery() as gallery:
        families = gallery.families()
    former = _former(platform, who)
    applied = [*former, *current.values()]
    reach = Reach([*current.values(), *change.resources], families, platform.tables(), applied)
    last_owner = {each.address: each.project for each in former}
    for each in change.planned["changes"]:
        address = f"{each['kind']}/{each['name']}"
        if each["action"] == "unchanged":
            continue
        if address in current:
            refuse_without(who, role_for(each["kind"]), home_of(current[address], {}))
        elif each["kind"] == "ModelFamily" and each["name"] in families:
            # It adopts the versions that are registered under this name.
            refuse_without(who, Role.OWNER, last_owner.get(address, EVERYWHERE))
        for role, project in reach.needs(resources[address]) if address in resources else ():
            refuse_without(who, role, project)


def _for(who: Identity, result: Data) -> Data:
    """A plan without the names that its warnings suggest, unless the caller may see all."""
    if who.may(Role.VIEWER, EVERYWHERE):
        return result
    return {**result, "warnings": [without_names(warning) for warning in result["warnings"]]}
