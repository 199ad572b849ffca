"""Handles runs that were submitted but are not in the catalog yet."""

from __future__ import annotations

import re

from tondo.app.access.roles import Identity, Role
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.run_lookup import requested_family
from tondo.app.operations.project_lookup import family_project

_RUN_ID = re.compile(r"\w[\w.-]*")


def check_run_recorded(platform: Platform, who: Identity, run: str) -> None:
    """Raises NotFound if a visible run was submitted but is not in the catalog yet.

    Clients start polling immediately after submitting a run. This 404 does not mask an access
    denial, so it is not audited as one.
    """
    if not _RUN_ID.fullmatch(run):
        return
    with platform.catalog() as catalog:
        if catalog.find("Run", run) is not None:
            return
    family = requested_family(platform.home.training / run)
    if family is not None and who.may(Role.VIEWER, family_project(platform, family)):
        raise NotFound(f'Run "{run}" not found', "If it was just started, try again in a moment.")
