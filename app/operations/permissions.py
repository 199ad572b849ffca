"""Permission checks based on callers' project roles."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from tondo.app.access.roles import ALL_PROJECTS, KEY_PREFIX, Identity, Role
from tondo.app.catalog.specs import AdapterSpec, DeploymentSpec
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.project_lookup import (
    describe_path_subject,
    projects_by_family,
    projects_in_path,
)
from tondo.app.operations.project_quotas import quota_projects_in_path
from tondo.serving.errors import Forbidden

ANY_PROJECT = "any project"
_NOT_FOUND_HINT = "Check the name and make sure that you have access to the project."
_SUGGESTION_PATTERN = re.compile(r"\s*(Did you mean .*\?|Known (?!fields of )[\w ,]*: .*\.)")


def require_role(identity: Identity, role: Role, project: str) -> None:
    """Raises Forbidden unless the caller has at least ``role`` in ``project``."""
    if identity.may(role, project):
        return
    if project == ALL_PROJECTS or role is Role.OPERATOR:
        raise missing_role_error(identity, role, "all projects")
    if not identity.may(Role.VIEWER, project):
        raise no_access_error(identity, role)
    current_role = identity.role_in(project)
    assert current_role is not None
    message = (
        f"{identity.name} needs the {role.word} role in project {project}, "
        f"but has the {current_role.word} role"
    )
    if identity.name.startswith(KEY_PREFIX):
        raise Forbidden(message, f"Ask an owner of {project} for a key with the {role.word} role.")
    member_entry = f"{identity.name}: {role.word}"
    raise Forbidden(message, f'Ask an owner of {project} to add "{member_entry}" to its members.')


def missing_role_error(identity: Identity, role: Role, scope: str) -> Forbidden:
    """Builds the Forbidden error for a caller who lacks ``role``.

    ``scope`` is the scope in which the role is required: "all projects" or ``ANY_PROJECT``.
    """
    if role is Role.OPERATOR:
        return Forbidden(f"{identity.name} needs the operator role", "Ask an operator to do this.")
    if scope == ANY_PROJECT:
        message = f"{identity.name} needs the {role.word} role in at least one project"
        return Forbidden(message, _access_hint(identity, role))
    message = f"{identity.name} needs the {role.word} role in {scope}"
    return Forbidden(message, "Ask an operator to do this.")


def no_access_error(identity: Identity, role: Role) -> Forbidden:
    """Builds the error for a project hidden from the caller, without revealing its name."""
    message = "this refers to a project that you don't have access to"
    return Forbidden(message, _access_hint(identity, role))


def _access_hint(identity: Identity, role: Role) -> str:
    if identity.name.startswith(KEY_PREFIX):
        return f"Ask an owner of the project for a key with the {role.word} role."
    return f'Ask an owner of the project to add "{identity.name}: {role.word}" to its members.'


def not_found_error(noun: str, name: str) -> NotFound:
    """Builds the error used for both missing and hidden resources.

    ``name`` must be what the caller sent, since a stored name can reveal its project.
    """
    return NotFound(f'{noun} "{name}" not found'.lstrip(), _NOT_FOUND_HINT)


@contextmanager
def mask_not_found(identity: Identity, noun: str, name: str) -> Iterator[None]:
    """Replaces NotFound with a generic error, unless the caller can view all projects."""
    try:
        yield
    except NotFound:
        if identity.may(Role.VIEWER, ALL_PROJECTS):
            raise
        raise not_found_error(noun, name) from None


def scope_to_caller(platform: Platform, identity: Identity) -> Platform:
    """Returns a view of the platform that resolves names in the caller's project.

    If the caller has a role in only one project, that project is the default.
    """
    projects = [project for project in identity.roles if project != ALL_PROJECTS]
    project = identity.project or (projects[0] if len(projects) == 1 else "")
    return replace(platform, project=project, identity=identity)


def require_visible(
    identity: Identity, platform: Platform, path_params: Mapping[str, str]
) -> frozenset[str]:
    """Returns the projects that own the resources in a request path.

    Raises NotFound if a resource does not exist or is hidden from the caller.
    """
    if quota_projects := quota_projects_in_path(platform, identity, path_params):
        return quota_projects
    with mask_not_found(identity, *describe_path_subject(path_params)):
        projects = projects_in_path(platform, path_params)
        if not all(identity.may(Role.VIEWER, project) for project in projects):
            raise NotFound("the resource's project is not visible to the caller")
    return projects


def strip_suggestions(text: str) -> str:
    """Removes suggestions from a message, since they could name other projects' resources."""
    return _SUGGESTION_PATTERN.sub("", text)


def filter_visible[Row](
    rows: Iterable[Row], identity: Identity, get_project: Callable[[Row], str]
) -> list[Row]:
    """Filters rows to the projects that the caller can access."""
    return [row for row in rows if identity.may(Role.VIEWER, get_project(row))]


def check_alias_owner(
    platform: MetadataStores, identity: Identity, spec: AdapterSpec | DeploymentSpec
) -> None:
    """Requires the owner role in the model's project if the deployment tracks an alias.

    Raises Forbidden if the caller lacks that role.
    """
    if isinstance(spec.reference, str):
        require_role(identity, Role.OWNER, projects_by_family(platform).get(spec.family, ""))
