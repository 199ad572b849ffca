"""Prevents user-chosen run IDs from colliding across projects."""

from __future__ import annotations

from tondo.app.access.roles import Identity, Role
from tondo.app.errors import Conflict
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.project_lookup import projects_by_family, resource_project


def allocate_run_id(
    platform: MetadataStores, caller: Identity, family: str, requested_id: str
) -> str:
    """Allocates the requested run ID, or returns "" if no ID was requested.

    The family name is prepended if another project already uses the ID, or if the ID starts with
    another project's family name, because schedules and rules look up runs by ID prefix. Raises
    Conflict if the resulting ID is already in use.
    """
    if not requested_id:
        return ""
    family_projects = projects_by_family(platform)
    projects = {
        owner
        for name, owner in family_projects.items()
        if f"{requested_id}-".startswith(f"{name}-")
    }
    with platform.catalog() as catalog:
        if (run := catalog.find("Run", requested_id)) is not None:
            projects.add(resource_project(run.resource, family_projects))
        needs_prefix = not all(caller.may(Role.DEVELOPER, project) for project in projects)
        run_id = f"{family}-{requested_id}" if needs_prefix else requested_id
        if catalog.find("Run", run_id) is not None:
            raise Conflict(f"run {run_id} already exists", "Choose a different run ID.")
    return run_id
