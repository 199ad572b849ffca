"""Handles runs that were submitted but are not in the catalog yet."""

from __future__ import annotations

import re

from tondo.app.access.roles import Identity, Role
from tondo.app.errors import NotFound
from tondo.app.installation.run_lookup import requested_family
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.project_lookup import family_project

_RUN_ID_PATTERN = re.compile(r"\w[\w.-]*")


def check_run_recorded(platform: MetadataStores, identity: Identity, run_id: str) -> None:
    """Raises NotFound if a submitted run has not been recorded in the catalog yet.

    Clients start polling immediately after submitting a run. If the caller has access to the run's
    model family, this 404 is expected and is not audited as an access denial.
    """
    if not _RUN_ID_PATTERN.fullmatch(run_id):
        return
    with platform.catalog() as catalog:
        if catalog.find("Run", run_id) is not None:
            return
    family = requested_family(platform.home.training / run_id)
    if family is not None and identity.may(Role.VIEWER, family_project(platform, family)):
        raise NotFound(
            f'Run "{run_id}" not found', "If it was just started, try again in a moment."
        )
