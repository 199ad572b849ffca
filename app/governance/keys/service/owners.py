"""Rules for API keys managed by project owners.

These keys are stored as ``PROJECT/NAME``, so their names cannot reveal or collide with another
project's keys. Replicas check on every request that the key stays within its project.
"""

from __future__ import annotations

from collections.abc import Sequence

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.ownership import SERVED_KINDS, projects_by_subject
from tondo.app.catalog.store import Catalog
from tondo.app.errors import BadInput, NotFound
from tondo.app.operations.permissions import require_role
from tondo.serving.errors import Forbidden
from tondo.serving.web.access import SCOPE_KINDS
from tondo.serving.web.project_keys import matches_project_scope, project_of_key

DEFAULT_PATTERNS = tuple(f"{kind}/*" for kind in SCOPE_KINDS)
"""The resource patterns for a project key that specifies neither patterns nor a role."""


def stored_key_name(identity: Identity, name: str, projects: Sequence[str] = ()) -> str:
    """Returns the name under which a key is stored. Raises Forbidden or BadInput.

    For a project owner, this is ``PROJECT/NAME``. The project is taken from ``name`` or
    ``projects``, and defaults to the caller's current project.
    """
    if identity.may(Role.OPERATOR, ALL_PROJECTS):
        return name
    candidate_projects = {*projects, project_of_key(name)} - {""} or {default_project(identity)}
    for project in sorted(candidate_projects - {""}):
        require_role(identity, Role.OWNER, project)
    if len(candidate_projects) > 1 or candidate_projects <= {"", ALL_PROJECTS}:
        raise BadInput("a key must belong to exactly one project", "Name the key PROJECT/NAME.")
    return f"{candidate_projects.pop()}/{name.rpartition('/')[2]}"


def default_project(identity: Identity) -> str:
    """Returns the default project for an owner's keys, or "" if it is ambiguous."""
    if identity.may(Role.OPERATOR, ALL_PROJECTS):
        return ""
    owned_projects = [name for name, role in identity.roles.items() if role >= Role.OWNER]
    return identity.project or (
        owned_projects[0] if len(owned_projects) == 1 and owned_projects != [ALL_PROJECTS] else ""
    )


def check_role(identity: Identity, role: str) -> None:
    """Raises Forbidden if a caller who is not an operator requests an operator key."""
    if role == Role.OPERATOR.word and not identity.may(Role.OPERATOR, ALL_PROJECTS):
        raise Forbidden(
            "only an operator can create a key with the operator role",
            "Choose viewer, developer or owner.",
        )


def check_patterns(catalog: Catalog, project: str, patterns: Sequence[str]) -> None:
    """Raises NotFound if a key's access pattern matches no resource in the project.

    The result reveals nothing about other projects.
    """
    resources = catalog.resources(*SERVED_KINDS, "ModelFamily")
    project_resources = [resource for resource in resources if resource.project == project]
    # A key can be created for a model that is not deployed yet.
    family_subjects = (
        f"models/{resource.name}"
        for resource in project_resources
        if resource.kind == "ModelFamily"
    )
    subjects = {*projects_by_subject(project_resources), *family_subjects}
    for pattern in patterns:
        kind = pattern.partition("/")[0]
        if kind in SCOPE_KINDS and not any(
            matches_project_scope(project, resource, (pattern,)) for resource in subjects
        ):
            names = ", ".join(
                sorted(resource for resource in subjects if resource.startswith(f"{kind}/"))[:10]
            )
            hint = f"Choose from {names}." if names else f"Apply the project's {kind} first."
            raise NotFound(f"no resource in project {project} matches pattern {pattern!r}", hint)
