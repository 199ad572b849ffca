"""Prevents user-chosen run IDs from colliding across projects."""

from __future__ import annotations

from tondo.app.access.roles import Identity, Role
from tondo.app.errors import Conflict
from tondo.app.installation.compose import Platform
from tondo.app.operations.project_lookup import projects_by_family, resource_project


def allocate_run_id(platform: Platform, who: Identity, family: str, requested: str) -> str:
    """Returns a new run's ID, or "" if none was requested. Raises Conflict if it is in use.

    An id gets the family as a prefix if another project has it, or if it looks like an id of
    another project's model: schedules and rules find their runs by the start of the id.
    """
    if not requested:
        return ""
    families = projects_by_family(platform)
    projects = {home for name, home in families.items() if f"{requested}-".startswith(f"{name}-")}
    with platform.catalog() as catalog:
        if (run := catalog.find("Run", requested)) is not None:
            projects.add(resource_project(run.resource, families))
        is_foreign = not all(who.may(Role.DEVELOPER, project) for project in projects)
        run_id = f"{family}-{requested}" if is_foreign else requested
        if catalog.find("Run", run_id) is not None:
            raise Conflict(f"run {run_id} already exists", "Choose another id.")
    return run_id
