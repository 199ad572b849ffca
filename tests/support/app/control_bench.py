"""A control plane over an in-memory world, for tests of what it decides."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from tondo.app.catalog.changes import Put
from tondo.app.catalog.deployment_status import ValidationVerdict, VersionCandidate
from tondo.app.catalog.resources import make
from tondo.app.catalog.store import Catalog
from tondo.app.cluster.lifecycle.service.loop.plane import ControlPlane
from tondo.app.cluster.lifecycle.service.loop.world import (
    MemoryClusterRuntime,
    MemoryDedicatedReplicas,
)
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.monitoring.quality.service.served_check import consistency_gate
from tondo.training.artifacts import LocalArtifacts
from tondo.training.gallery import Lineage, MemoryGallery, Metric, ModelVersion

FAMILY = "shop.fraud"


@dataclass
class Hand:
    """A clock that is moved by hand."""

    moment: int = 1_000_000

    def now(self) -> int:
        """The moment."""
        return self.moment


class Judge:
    """A validator with verdicts by version, that counts how often it is asked."""

    def __init__(self) -> None:
        self.refused: dict[int, ValidationVerdict] = {}
        self.asked: list[int] = []

    def __call__(self, family: str, candidate: VersionCandidate) -> ValidationVerdict:
        """Passes whatever is not refused."""
        self.asked.append(candidate.version)
        return self.refused.get(candidate.version, ValidationVerdict())


class ControlBench:
    """A control plane over an in-memory world."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.clock, self.judge, self.world = (
            folder,
            Hand(),
            Judge(),
            MemoryClusterRuntime(),
        )
        settings = load_settings(environ={}).model_copy(update={"home": folder / "home"})
        self.platform = Platform(settings, self.clock)
        self.gallery = MemoryGallery(self.clock)
        self.artifacts = LocalArtifacts(folder / "artifacts")
        self.catalog = Catalog(folder / "catalog.db", self.clock)
        self.own = MemoryDedicatedReplicas()
        self.chored = 0
        self.spent: set[str] = set()
        self.plane = self.make_plane()

    def make_plane(self) -> ControlPlane:
        """A plane as a restarted process would make it."""
        return ControlPlane(
            self.catalog,
            self.gallery,
            self.artifacts,
            self.world,
            self.judge,
            clock=self.clock,
            state_file=self.folder / "serving.json",
            gate=lambda name, within: consistency_gate(
                self.platform.home, self.platform.clock, name, within
            ),
            chores=self.chores,
            own=self.own,
            spent=lambda model, availability: model in self.spent,
        )

    def chores(self) -> dict[str, int]:
        """What is done beside reconciling: counted."""
        self.chored += 1
        return {}

    def register(self, champion: bool = True, run: str = "", auc: float | None = None) -> int:
        """A new version of the family, made by a run; makes it champion if asked."""
        count = len(self.gallery.list(FAMILY))
        package = self.folder / f"package-{count}"
        package.mkdir()
        (package / "model").write_text(str(count))
        digest, lineage = self.artifacts.put(package), Lineage(run_id=run)
        metrics = () if auc is None else (Metric("auc", auc),)
        about = {"metrics": metrics, "primary_metric": "auc", "lineage": lineage}
        draft = ModelVersion(family=FAMILY, digest=digest, service="s", **about)
        number = self.gallery.create(draft).version
        if champion:
            self.gallery.move_alias(FAMILY, "champion", number, count or None)
        return number

    def deploy(self, project: str = "", **spec: object) -> None:
        """Asks for a deployment of the family."""
        resource = make("Deployment", "fraud", {"family": FAMILY, **spec}, project=project)
        known = {s.resource.name: s.version for s in self.catalog.list("Deployment")}
        self.catalog.write([Put(resource, known.get("fraud", 0))])

    @property
    def phase(self) -> str:
        """Where the deployment stands."""
        return self.catalog.get("Deployment", "fraud").status.phase

    @property
    def message(self) -> str:
        """What its owner is told."""
        ready = self.catalog.get("Deployment", "fraud").status.condition("Ready")
        assert ready is not None
        return ready.message

    @property
    def served(self) -> set[int | None]:
        """The versions that the replicas answer with."""
        replicas = self.world.replicas()
        assert replicas is not None
        return {slot.version for held in replicas for slot in held.values()}
