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
    """Raises NotFound if a run that the caller can see was submitted but not yet recorded.

    Clients poll a run from the moment they start it. This 404 hides nothing, so unlike the usual
    one it is not a refusal in the audit log.
    """
    if not _RUN_ID.fullmatch(run):
        return
    with platform.catalog() as catalog:
        if catalog.find("Run", run) is not None:
            return
    family = requested_family(platform.home.training / run)
    if family is not None and who.may(Role.VIEWER, family_project(platform, family)):
        raise NotFound(f'Run "{run}" not found', "If it was just started, try again in a moment.")
