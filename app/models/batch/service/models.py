"""Finds the model versions that score a batch: one, or those of a chain's parts."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from tondo.app.catalog.chains import chains_by_model_name
from tondo.app.catalog.model_versions import find_version_to_use
from tondo.app.catalog.production import production_version, served_version
from tondo.app.catalog.served_models import deployment_of
from tondo.app.catalog.specs import CHAMPION
from tondo.app.catalog.store import Catalog
from tondo.app.errors import NotFound
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.serving.models.chain import Chain
from tondo.training.gallery import Gallery, ModelVersion, read_reference


@dataclass(frozen=True, slots=True)
class ChainVersions:
    """A chain under its public name, with the version that each part serves."""

    family: str
    chain: Chain
    parts: Mapping[str, ModelVersion]
    version: int = 0
    digest: str = ""

    @property
    def name(self) -> str:
        """The name for messages."""
        return self.family


BatchVersion = ModelVersion | ChainVersions


def versions_of(model: BatchVersion) -> list[ModelVersion]:
    """Returns the version itself, or a chain's parts."""
    return [*model.parts.values()] if isinstance(model, ChainVersions) else [model]


def find_batch_model(platform: MetadataStores, reference: str) -> BatchVersion:
    """Resolves a version's reference, or a chain's name. Raises NotFound or Conflict."""
    with platform.catalog() as catalog, platform.gallery() as gallery:
        chain = chains_by_model_name(catalog.resources("Chain")).get(reference)
        if chain is None:
            return find_version_to_use(catalog, gallery, reference)
        parts = {
            part["name"]: served_version(gallery, deployment_of(part["model"], catalog)[0])
            for part in chain.spec["parts"]
        }
    return ChainVersions(reference, Chain.from_data(chain.spec), parts)


def find_scheduled_model(platform: MetadataStores, target: str, as_of: int | None) -> BatchVersion:
    """Resolves a schedule's ``predict``, with its alias as it was at a time (UTC µs) or is now."""
    with platform.catalog() as catalog, platform.gallery() as gallery:
        if not target.startswith("Chain/"):
            return _alias_target(catalog, gallery, target, as_of)
        chain = catalog.get("Chain", target.removeprefix("Chain/")).resource
    return find_batch_model(platform, chain.spec["model"] or chain.name)


def _alias_target(
    catalog: Catalog, gallery: Gallery, reference: str, as_of: int | None
) -> ModelVersion:
    family, target = read_reference(reference)
    alias = CHAMPION if target is None else target
    if as_of is not None:
        moves = [each for each in gallery.history(family) if each.alias == alias]
        # For a time before the first move, or a version that was pruned, the next one stands in.
        for move in moves[max(sum(each.at <= as_of for each in moves) - 1, 0) :]:
            if move.to and (version := gallery.get(family, move.to)).pruned_at is None:
                return version
    if alias == CHAMPION:
        with suppress(NotFound):  # a champion that was rolled back must not score either
            return production_version(catalog, gallery, family)
    return find_version_to_use(catalog, gallery, reference)
