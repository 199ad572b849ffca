"""The model and feature definitions that logged requests are replayed with."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.serving.replay.service.scoring import load_version
from tondo.features.definitions.plan import ServicePlan
from tondo.training.canvas import CanvasModel
from tondo.training.gallery import ModelVersion
from tondo.training.gates.learned_rows import load_seen_rows
from tondo.training.package import Package


@dataclass(frozen=True, slots=True)
class Candidate:
    """Another model, or other definitions for the models that served.

    Attributes:
        plan: The outputs to use in place of the served ones.
        package: The model. If None, each request keeps its version, and all other features.
        version: The registered version of ``package``, if it has one.
        model: The definition that ``package`` was trained from for this replay.
        trained_until: The time (UTC µs) before which the model may have learned outcomes.
        not_replayed: The changes that the candidate does not represent.
        replaces: The version that ``package`` was retrained from. Others' predictions differ from
            it for other reasons, so they are not compared unless it made none.
    """

    name: str
    plan: ServicePlan
    package: Package | None = None
    version: ModelVersion | None = None
    model: CanvasModel | None = None
    trained_until: int | None = None
    not_replayed: Sequence[str] = ()
    notes: Sequence[str] = ()
    replaces: int | None = None


def version_candidate(
    platform: MetadataAndLake, family: str, reference: int | str, tower: str
) -> Candidate:
    """Returns a registered version as a candidate. Raises NotFound."""
    version, package = load_version(platform, family, reference, tower)
    until = load_seen_rows(version, platform.home.training_sets).until
    return Candidate(version.name, package.plan, package, version, trained_until=until)
