"""Operations that create, list and revoke API keys."""

from __future__ import annotations

from typing import Annotated

from tondo.app.access.keys import validate_key_options
from tondo.app.access.roles import ALL_PROJECTS, ROLES, Identity, Role
from tondo.app.errors import BadInput
from tondo.app.governance.keys.results import CreatedApiKey, ListedApiKey, RevokedApiKey
from tondo.app.governance.keys.service import narrowing, owners
from tondo.app.governance.keys.service.api_keys import active_keys
from tondo.app.governance.keys.service.api_keys import create_key as make_key
from tondo.app.governance.keys.service.api_keys import revoke_key as revoke
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    Duration,
    Names,
    Option,
    Request,
    doc,
)
from tondo.app.operations.route import ESCAPED_SLASH
from tondo.features.durations import parse_duration
from tondo.features.findings import Finding
from tondo.features.findings.reporting import stop_on_errors
from tondo.features.findings.results import with_findings
from tondo.features.values.naming import did_you_mean
from tondo.serving.web.project_keys import NO_PROJECT, project_of_key


class NewKey(Request):
    """A request to create an API key."""

    name: Annotated[str, doc("The key's name, or `PROJECT/NAME` for a project's key.")]
    only: Annotated[
        Names,
        doc(
            "Limit the key to these models, features or sources, such as `models/eta*`, or let "
            "it follow a deployment: `follow/NAME`."
        ),
        Option(metavar="KIND/NAME"),
    ] = []
    length: Annotated[
        Duration | None, doc("The key's lifetime, such as `90d`. Default: no limit.", alias="for")
    ] = None
    role: Annotated[str, doc(f"Create a control API key with this role: {', '.join(ROLES)}.")] = ""
    projects: Annotated[
        Names,
        doc(
            "The projects that the key reaches. Default: the one that `only` names, the current "
            "project, or the only project."
        ),
        Option("--project"),
    ] = []
    all_projects: Annotated[
        bool, doc("Reach every present and future project.", alias="all_projects")
    ] = False


@operation("GET", "/keys", Role.OWNER, Scope.CHOSEN, python="keys()")
def list_keys(platform: Platform, who: Identity) -> list[ListedApiKey]:
    """Lists the active API keys, without their secrets. Owners see their projects' keys."""
    keys = active_keys(platform)
    if who.may(Role.OPERATOR, ALL_PROJECTS):
        return keys
    prefix = f"{owners.default_project(who)}/"
    return [
        {**key, "name": key["name"].removeprefix(prefix)}
        for key in keys
        if "project" in key and who.may(Role.OWNER, key["project"])
    ]


@operation("POST", "/keys", Role.OWNER, Scope.CHOSEN, python="create_key(name) -> key")
def create_key(platform: Platform, who: Identity, request: NewKey) -> CreatedApiKey:
    """Creates an API key. Its secret is returned only once.

    A key is limited to one project, unless an operator names several or asks for all of them.
    """
    lifetime = None if request.length is None else parse_duration(request.length)
    name = owners.stored_key_name(who, request.name, request.projects)
    owners.check_role(who, request.role)
    patterns, projects = _choose_scope(platform, who, name, request)
    warnings = _unknown_project_warnings(platform, who, {*projects, project_of_key(name)} - {""})
    stop_on_errors(warnings, "no key was created")
    key, reach = make_key(platform, name, patterns, lifetime, request.role, projects)
    result: CreatedApiKey = {"name": request.name, "key": key, "reach": reach}
    return with_findings(result, warnings)


def _choose_scope(
    platform: MetadataStores, who: Identity, name: str, request: NewKey
) -> tuple[list[str], list[str]]:
    """Returns the patterns and projects of a key that will be stored under ``name``."""
    patterns, role, projects = request.only, request.role, request.projects
    default_patterns, project = [] if role else [*owners.DEFAULT_PATTERNS], project_of_key(name)
    if request.all_projects and (project or projects):
        raise BadInput(
            f"a key for {project or ', '.join(projects)} cannot reach all projects",
            "Remove --all-projects. Only an operator can create a key for all projects.",
        )
    if NO_PROJECT in projects:
        raise BadInput("a project's name must not be empty", "Pass a name to --project.")
    if project and set(projects) <= {project}:
        with platform.catalog() as catalog:
            owners.check_patterns(catalog, project, patterns)
        return patterns or default_patterns, [project] if role else []
    validate_key_options(name, patterns or default_patterns, role, projects)
    if request.all_projects or ALL_PROJECTS in projects or role == Role.OPERATOR.word:
        return patterns, []
    with platform.catalog() as catalog:
        subjects = narrowing.subjects_by_project(catalog)
    if not (projects or who.project or subjects or role or platform.cluster()):
        return patterns or default_patterns, [NO_PROJECT]  # such a home can only serve files
    # A pattern of another project must not choose where a role applies.
    projects = projects or narrowing.choose_projects(
        subjects, who.project, [] if role else patterns
    )
    if len(projects) == 1:
        patterns = narrowing.resolve_patterns(subjects, projects[0], patterns)
    elif who.project in projects:
        patterns = narrowing.resolve_patterns(subjects, who.project, patterns)
    return patterns or default_patterns, projects


def _unknown_project_warnings(
    platform: MetadataStores, identity: Identity, projects: set[str]
) -> list[Finding]:
    """Returns a warning for each project that does not exist.

    This is not an error, because scripts may create a key before creating its project.
    """
    if not projects:
        return []
    with platform.catalog() as catalog:
        names = [p.name for p in catalog.resources("Project") if identity.may(Role.VIEWER, p.name)]
    return [
        Finding(
            "unknown-name",
            f'Project "{name}" does not exist yet',
            did_you_mean(name, names, "projects"),
            subject=name,
        )
        for name in sorted(projects.difference(names))
    ]


@operation("DELETE", "/keys/{key}", Role.OWNER, Scope.CHOSEN, python="revoke_key(name=key) -> None")
def revoke_key(platform: Platform, who: Identity, key: str) -> RevokedApiKey:
    """Revokes an API key within a second. Owners can revoke the keys of their projects."""
    key = key.replace(ESCAPED_SLASH, "/")
    revoke(platform, owners.stored_key_name(who, key))
    return {"revoked": key}
