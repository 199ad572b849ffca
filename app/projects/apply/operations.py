"""Operations that plan, apply and undo changes to resources."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated, Any

from pydantic import Field, ValidatorFunctionWrapHandler, field_validator

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.definitions import refresh_nested_definitions
from tondo.app.catalog.documents import to_resource_document
from tondo.app.catalog.kinds import parse_kind
from tondo.app.catalog.resources import DEFINITIONS, Resource, StoredResource
from tondo.app.catalog.results import (
    ChangeSet,
    ResourceDocument,
)
from tondo.app.catalog.visibility import Visibility
from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    Option,
    Reason,
    Request,
    ResourceKind,
    doc,
)
from tondo.app.operations.permissions import strip_suggestions
from tondo.app.projects.apply.results import ProjectDiff, UndoResult
from tondo.app.projects.apply.service.applying import (
    diff_resources,
    open_change,
    open_undo,
    plan_resources,
    validate_against_tables,
)
from tondo.app.projects.apply.service.leftovers import with_object_warnings
from tondo.app.projects.apply.service.permissions import authorize_change, resolve_resources
from tondo.app.projects.apply.service.reused_names import check_reused_names
from tondo.app.projects.user_code import FUNCTION, check_model_code, find_code
from tondo.features.findings import Finding
from tondo.features.findings.reporting import raise_errors
from tondo.features.findings.results import read_findings, set_findings, with_findings
from tondo.features.findings.severities import with_severities


class Wanted(Request):
    """The desired resources, in the format that ``tondo get -o json`` prints."""

    resources: Annotated[
        list[Any],
        Field(
            max_length=20_000, description="Resource documents, as printed by tondo get -o json."
        ),
    ]
    whole: Annotated[
        list[str], Field(description="Projects sent in full; their unlisted resources are deleted.")
    ] = []
    update_dependents: Annotated[
        bool, doc("Also update the views and services that contain these definitions.")
    ] = False

    @field_validator("resources", mode="wrap")
    @classmethod
    def _skip_validation_if_loaded(cls, value: Any, validate: ValidatorFunctionWrapHandler) -> Any:
        """Skips validation, including the size limit, for resources loaded in this process."""
        is_loaded = isinstance(value, list) and all(isinstance(each, Resource) for each in value)
        return value if is_loaded else validate(value)


class ApplyRequest(Wanted):
    """A request to apply resources."""

    planned_at: Annotated[int | None, doc("The catalog position of the approved plan.")] = None
    reason: str = ""


class Undoing(Request):
    """A request to roll a resource back to an earlier generation."""

    to: Annotated[
        int | None,
        doc(
            "The generation to restore. Default: the previous one, unless the last change was an "
            "undo.",
            ge=1,
        ),
        Option(metavar="GENERATION"),
    ] = None
    reason: Reason = ""
    dry_run: Annotated[bool, doc("Only show the changes.")] = False


@operation(
    "POST", "/resources/{kind}/{name}/undo", Role.DEVELOPER, python="undo(kind, name, to, reason)"
)
def undo(
    platform: Platform, who: Identity, kind: ResourceKind, name: str, request: Undoing
) -> UndoResult:
    """Restores an earlier spec of a resource as a new generation."""
    with open_undo(_as_caller(platform, who), parse_kind(kind), name, request.to, "tondo undo") as (
        generation,
        change,
    ):
        authorize_change(platform, who, change)
        check_model_code(platform, who, change.changed_resources)
        fields = change.fields()
        result = _rate_findings(platform, who, change.resources, change.planned)
        if not (request.dry_run or change.is_empty):
            raise_errors(read_findings(result), "nothing was undone")
            applied = change.apply(reason=request.reason)
            result = _rate_findings(platform, who, change.resources, applied)
        return {
            **result,
            "generation": generation,
            "fields": fields,
            "nothingToDo": not fields,
        }


@operation("POST", "/plan", Role.VIEWER, Scope.CHOSEN, changes=False, python="_plan(wanted)")
def plan(platform: Platform, who: Identity, wanted: Wanted) -> ChangeSet:
    """Returns the changes that applying the resources would make, and their consequences."""
    resources = _parse_resources(platform, who, wanted)
    change_set = plan_resources(_as_caller(platform, who), resources, wanted.whole)
    change_set = with_findings(change_set, _try_functions(platform, who, resources))
    return _finish(platform, who, wanted, resources, change_set)


@operation("POST", "/diff", Role.VIEWER, Scope.CHOSEN, changes=False, python="_diff(wanted)")
def diff(platform: Platform, who: Identity, wanted: Wanted) -> ProjectDiff:
    """Compares the given resources with the applied resources, field by field."""
    resources = _parse_resources(platform, who, wanted)
    differences = diff_resources(_as_caller(platform, who), resources, wanted.whole)
    return _finish(platform, who, wanted, resources, differences)


@operation("POST", "/apply", Role.DEVELOPER, Scope.CHOSEN, python="_apply(wanted)")
def apply(platform: Platform, who: Identity, wanted: ApplyRequest) -> ChangeSet:
    """Applies resources atomically."""
    resources = _parse_resources(platform, who, wanted)
    warnings = _try_functions(platform, who, resources)  # before the catalog is locked
    with open_change(_as_caller(platform, who), resources, wanted.whole, "tondo apply") as change:
        authorize_change(platform, who, change)
        check_model_code(platform, who, change.changed_resources)
        result = _finish(platform, who, wanted, resources, with_findings(change.planned, warnings))
        if change.is_empty:
            return result
        raise_errors(read_findings(result), "nothing was applied")
        applied = change.apply(wanted.planned_at, wanted.reason)
        return _finish(platform, who, wanted, resources, with_findings(applied, warnings))


@operation("GET", "/definitions", Role.VIEWER, Scope.CHOSEN, python="_definitions()")
def definitions(platform: Platform, who: Identity) -> list[ResourceDocument]:
    """Lists the feature definitions visible to the caller, including replaced view versions."""
    with platform.catalog() as catalog:
        current_definitions = [stored.resource for stored in catalog.list(*DEFINITIONS)]
        replaced_views = catalog.replaced("FeatureView")
        visibility = Visibility(who, catalog.resources("Project"))
    return [
        to_resource_document(StoredResource(resource, 0, 0, 0, 0))
        for resource in (*replaced_views, *current_definitions)
        if visibility.is_visible(resource)
    ]


def _parse_resources(platform: Platform, caller: Identity, request: Wanted) -> list[Resource]:
    """Parses and validates the requested resources, attaching any known local source paths.

    A plan reveals nothing about projects that the caller cannot access.
    """
    resources = resolve_resources(platform, caller, request.resources)
    _require_project_resources(request.whole, resources)
    check_reused_names(platform, resources)
    if request.update_dependents:
        with platform.catalog() as catalog:
            refreshed = refresh_nested_definitions(resources, catalog.resources(*DEFINITIONS))
        projects = {resource.project for resource in resources}
        resources = [resource for resource in refreshed if resource.project in projects]
    validate_against_tables(platform, resources)
    return resources


def _try_functions(
    platform: MetadataAndLake, caller: Identity, resources: Sequence[Resource]
) -> list[Finding]:
    code = (each for resource in resources for each in find_code(resource.spec.get("definition")))
    if not any(each.kind == FUNCTION for each in code):
        return []
    from tondo.app.projects.apply.service.function_trials import try_resources  # slow to import

    return try_resources(platform, caller, resources)


def _as_caller(platform: Platform, caller: Identity) -> Platform:
    """Returns the platform with the caller's identity, so plans omit hidden resources."""
    return replace(platform, identity=caller)


def _require_project_resources(full_projects: Sequence[str], resources: Sequence[Resource]) -> None:
    for project in full_projects:
        if not any(each.address == f"Project/{project}" for each in resources):
            raise BadInput(
                f"project {project} is listed in the `whole` field but has no Project resource",
                f"Add Project/{project}, or remove the project from the `whole` field.",
            )


def _finish[Changes: (ChangeSet, ProjectDiff)](
    platform: MetadataStores,
    caller: Identity,
    request: Wanted,
    resources: Sequence[Resource],
    result: Changes,
) -> Changes:
    if request.update_dependents:
        result = with_object_warnings(result, resources)
    return _rate_findings(platform, caller, resources, result)


def _rate_findings[Changes: (ChangeSet, ProjectDiff)](
    platform: MetadataStores, caller: Identity, resources: Sequence[Resource], result: Changes
) -> Changes:
    """Applies the ``findings`` settings that the resources' projects will have.

    Also strips name suggestions, unless the caller can view all projects.
    """
    if not (findings := read_findings(result)):
        return result
    with platform.catalog() as catalog:
        specs = {each.name: each.spec for each in catalog.resources("Project")}
    specs |= {each.name: each.spec for each in resources if each.kind == "Project"}
    for project in sorted({each.project for each in resources} & specs.keys()):
        findings = with_severities(findings, specs[project])
    if not caller.may(Role.VIEWER, ALL_PROJECTS):
        findings = [each.reworded(strip_suggestions) for each in findings]
    return set_findings(result, findings)
