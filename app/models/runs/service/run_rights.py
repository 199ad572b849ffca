"""Checks that a run reads only what its requester, schedule or rule may read."""

from __future__ import annotations

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role, caller
from tondo.app.catalog.data_rights import project_identity
from tondo.app.installation.jobs.submitters import AUTOMATION_PREFIXES
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.models.runs.service.rows import RowSource
from tondo.app.operations.data_access import DataAccess
from tondo.app.operations.project_lookup import family_project
from tondo.features.definitions.plan import ServicePlan
from tondo.training.gallery import ModelVersion


def check_run_rights(
    request: RunRequest, source: RowSource, edited: ServicePlan | None = None
) -> None:
    """Raises Forbidden unless the run may read its rows, labels, features and baselines.

    The catalog does not know them all, since they come from the model's code and from settings.
    ``edited`` is the model's service as the project's files define it.
    """
    identity = _run_identity(source.platform, request)
    if identity is None or identity.may(Role.VIEWER, ALL_PROJECTS):
        return
    access, plans = DataAccess(source.platform, identity), source.resolve_plans()
    all_plans = filter(None, (*plans.values(), source.resolve_segment_plan(plans), edited))
    can_read_rows = all(map(access.rights.can_read_table, source.model.spine.tables()))
    can_read_features = all(map(access.rights.can_read_plan, all_plans))
    access.require(can_read_rows and can_read_features, f"model {request.family}")


def check_parent_rights(
    platform: MetadataAndLake, request: RunRequest, parent: ModelVersion
) -> None:
    """Raises Forbidden unless the run may read the data that its parent was trained on."""
    identity = _run_identity(platform, request)
    if identity is not None and not identity.may(Role.VIEWER, ALL_PROJECTS):
        DataAccess(platform, identity).require_versions([parent])


def _run_identity(platform: MetadataStores, request: RunRequest) -> Identity | None:
    """Returns whose rights a run has, or None for a local user."""
    if request.by.startswith(AUTOMATION_PREFIXES):
        kind, _, name = request.by.partition("/")
        with platform.catalog() as catalog:
            trigger = catalog.find(kind, name)
        project = trigger.resource.project if trigger else family_project(platform, request.family)
        return project_identity(project)
    if request.reader_of is not None:
        return Identity(request.by, dict.fromkeys(request.reader_of, Role.VIEWER))
    return caller.get()
