"""Operations that create, list and revoke API keys."""

from __future__ import annotations

from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.installation.compose import Platform
from tondo.app.keys.results import CreatedApiKey, ListedApiKey, RevokedApiKey
from tondo.app.keys.service import owners
from tondo.app.keys.service.api_keys import active_keys
from tondo.app.keys.service.api_keys import create_key as make_key
from tondo.app.keys.service.api_keys import revoke_key as revoke
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.route import ESCAPED_SLASH
from tondo.app.times import parse_duration
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.values.naming import did_you_mean
from tondo.serving.web.project_keys import project_of_key


class NewKey(BaseModel):
    """A request to create an API key; see ``tondo keys create``."""

    model_config = ConfigDict(extra="forbid")

    name: str
    only: list[str] = []
    length: Annotated[str | None, Field(alias="for")] = None
    role: str = ""
    projects: list[str] = []


@operation("GET", "/keys", Role.OWNER, Scope.CHOSEN)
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


@operation("POST", "/keys", Role.OWNER, Scope.CHOSEN)
def create_key(platform: Platform, who: Identity, request: NewKey) -> CreatedApiKey:
    """Creates an API key. Its secret is returned only once.

    A key created by a project owner is restricted to that project.
    """
    allowed_patterns, role, projects = request.only, request.role, request.projects
    lifetime = None if request.length is None else parse_duration(request.length)
    name = owners.stored_key_name(who, request.name, projects)
    owners.check_role(who, role)
    if (project := project_of_key(name)) and set(projects) <= {project}:
        with platform.catalog() as catalog:
            owners.check_patterns(catalog, project, allowed_patterns)
        allowed_patterns, projects = (
            (allowed_patterns, [project])
            if role
            else (allowed_patterns or [*owners.DEFAULT_PATTERNS], [])
        )
    warnings = _unknown_project_warnings(platform, who, {*projects, project} - {""})
    key = make_key(platform, name, allowed_patterns, lifetime, role, projects)
    result: CreatedApiKey = {"name": request.name, "key": key}
    return with_findings(result, warnings)


def _unknown_project_warnings(
    platform: Platform, identity: Identity, projects: set[str]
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


@operation("DELETE", "/keys/{key}", Role.OWNER, Scope.CHOSEN)
def revoke_key(platform: Platform, who: Identity, key: str) -> RevokedApiKey:
    """Revokes an API key. Owners can revoke the keys of their projects."""
    key = key.replace(ESCAPED_SLASH, "/")
    revoke(platform, owners.stored_key_name(who, key))
    return {"revoked": key}
