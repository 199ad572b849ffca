"""Which version of a family is in production."""

from __future__ import annotations

from tondo.app.catalog.deployment_status import progress_of
from tondo.app.catalog.run_status import held_by
from tondo.app.catalog.specs import CHAMPION, DeploymentSpec
from tondo.app.catalog.store import Catalog
from tondo.training.gallery import Gallery, ModelVersion


def in_production(catalog: Catalog, gallery: Gallery, family: str) -> ModelVersion:
    """The champion, or the version that still answers during its rollout, or again after one.

    Raises NotFound if there is no champion.
    """
    champion = gallery.get(family, CHAMPION)
    for stored in catalog.list("Deployment"):
        spec = DeploymentSpec.model_validate(stored.resource.spec)
        if (spec.family, spec.reference) != (family, CHAMPION):
            continue
        progress = progress_of(stored.status)
        if progress.serving and progress.target and progress.target.version == champion.version:
            return gallery.get(family, progress.serving.version)
    return champion


def held(catalog: Catalog, gallery: Gallery, version: ModelVersion) -> str:
    """Why its gates held a version; empty if they did not, or if it was champion nevertheless."""
    why = held_by(catalog, version)
    return "" if why and was_champion(gallery, version) else why


def was_champion(gallery: Gallery, version: ModelVersion) -> bool:
    """Whether a version is or was champion."""
    moves = gallery.history(version.family)
    return any((m.alias, m.to) == (CHAMPION, version.version) for m in moves)
