"""What the owners of a project may do with API keys.

Their keys are stored as ``PROJECT/NAME``, so a name neither reveals nor blocks one of another
project. The replicas check on every request that such a key stays within its project.
"""

from __future__ import annotations

from collections.abc import Sequence

from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.catalog.ownership import SERVED_KINDS, projects_by_subject
from tondo.app.catalog.store import Catalog
from tondo.app.errors import BadInput, NotFound
from tondo.app.operations.permissions import refuse_without
from tondo.serving.errors import Forbidden
from tondo.serving.web.access import KINDS
from tondo.serving.web.project_keys import matches_in, project_of_key

EVERYTHING = tuple(f"{kind}/*" for kind in KINDS)
"""The patterns of a project's key that was given neither patterns nor a role."""


def stored_name(who: Identity, name: str, projects: Sequence[str] = ()) -> str:
    """The stored name of the key that a caller means. Raises Forbidden and BadInput.

    An owner names the project in ``name`` or in ``projects``, or else works in it.
    """
    if who.may(Role.OPERATOR, EVERYWHERE):
        return name
    named = {*projects, project_of_key(name)} - {""} or {default_project(who)}
    for project in sorted(named - {""}):
        refuse_without(who, Role.OWNER, project)
    if len(named) > 1 or named <= {"", EVERYWHERE}:
        raise BadInput("a key belongs to exactly one project", "Name it PROJECT/NAME.")
    return f"{named.pop()}/{name.rpartition('/')[2]}"


def default_project(who: Identity) -> str:
    """The project that an owner's key names belong to; "" if there is no single one."""
    if who.may(Role.OPERATOR, EVERYWHERE):
        return ""
    owned = [name for name, role in who.roles.items() if role >= Role.OWNER]
    return who.project or (owned[0] if len(owned) == 1 and owned != [EVERYWHERE] else "")


def check_role(who: Identity, role: str) -> None:
    """Raises Forbidden if an owner asks for an operator's key."""
    if role == Role.OPERATOR.word and not who.may(Role.OPERATOR, EVERYWHERE):
        raise Forbidden(
            "only an operator can create a key with the role operator",
            "Choose viewer, developer or owner.",
        )


def check_patterns(catalog: Catalog, project: str, only: Sequence[str]) -> None:
    """Raises NotFound for a pattern that matches nothing in the project.

    The answer does not depend on what other projects have.
    """
    resources = catalog.resources(*SERVED_KINDS, "ModelFamily")
    in_project = [each for each in resources if each.project == project]
    # A model can get its key before it is deployed.
    families = (f"models/{each.name}" for each in in_project if each.kind == "ModelFamily")
    subjects = {*projects_by_subject(in_project), *families}
    for pattern in only:
        kind = pattern.partition("/")[0]
        if kind in KINDS and not any(matches_in(project, each, (pattern,)) for each in subjects):
            names = ", ".join(sorted(each for each in subjects if each.startswith(f"{kind}/"))[:10])
            hint = f"Choose from {names}." if names else f"Apply the project's {kind} first."
            raise NotFound(f"nothing in project {project} matches {pattern!r}", hint)
