"""Determines which version of a model family is in production."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from tondo.app.catalog.deployment_status import progress_from_status
from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.run_status import gate_failure_reason, is_draft_run
from tondo.app.catalog.specs import CHAMPION, DeploymentSpec
from tondo.app.catalog.store import Catalog
from tondo.training.gallery import Gallery, ModelVersion


def production_version(catalog: Catalog, gallery: Gallery, family: str) -> ModelVersion:
    """Returns the version of a model family that is in production.

    This is normally the champion. During a rollout or after a rollback, it is the version that is
    actually serving. Raises NotFound if the family has no champion.
    """
    champion = gallery.get(family, CHAMPION)
    for deployment in catalog.list("Deployment"):
        spec = DeploymentSpec.model_validate(deployment.resource.spec)
        if (spec.family, spec.reference) != (family, CHAMPION):
            continue
        progress = progress_from_status(deployment.status)
        if progress.serving and progress.target and progress.target.version == champion.version:
            return gallery.get(family, progress.serving.version)
    return champion


def served_version(gallery: Gallery, deployment: StoredResource) -> ModelVersion:
    """Returns the version that a deployment serves, or is to serve. Raises NotFound."""
    spec = DeploymentSpec.model_validate(deployment.resource.spec)
    serving_version = progress_from_status(deployment.status).serving
    return gallery.get(spec.family, serving_version.version if serving_version else spec.reference)


def gate_block_reason(catalog: Catalog, gallery: Gallery, version: ModelVersion) -> str:
    """Returns a version's gate failure reason, or "" if it passed or was promoted anyway."""
    reason = gate_failure_reason(catalog, version)
    return "" if reason and was_champion(gallery, version) else reason


def is_draft(catalog: Catalog, gallery: Gallery, version: ModelVersion) -> bool:
    """Whether a version is from a draft run and was never the champion. Automation ignores it."""
    run = catalog.find("Run", version.lineage.run_id)
    return run is not None and is_draft_run(run) and not was_champion(gallery, version)


def without_drafts(
    catalog: Catalog, gallery: Gallery, versions: Iterable[ModelVersion]
) -> Iterator[ModelVersion]:
    """Yields the versions that are not drafts."""
    return (version for version in versions if not is_draft(catalog, gallery, version))


def was_champion(gallery: Gallery, version: ModelVersion) -> bool:
    """Returns whether a version has ever been the champion."""
    alias_changes = gallery.history(version.family)
    return any((change.alias, change.to) == (CHAMPION, version.version) for change in alias_changes)
