"""Prevents user-chosen run IDs from colliding across projects."""

from __future__ import annotations

from tondo.app.access.roles import Identity, Role
from tondo.app.errors import Conflict
from tondo.app.installation.compose import Platform
from tondo.app.operations.project_lookup import projects_by_family, resource_project


def allocate_run_id(platform: Platform, who: Identity, family: str, requested: str) -> str:
    """Allocates the requested run ID, or returns "" if no ID was requested.

    The family name is prepended if another project already uses the ID, or if the ID starts with
    another project's family name, because schedules and rules look up runs by ID prefix. Raises
    Conflict if the resulting ID is already in use.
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
            raise Conflict(f"run {run_id} already exists", "Choose a different run ID.")
    return run_id
