"""Reads what the platform serves, with caches because every follower asks twice a second."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass, replace
from functools import cached_property, lru_cache
from pathlib import Path
from typing import Any

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.data_rights import DataRights
from tondo.app.installation.compose import Platform
from tondo.app.installation.follower_registry import FollowerRegistry
from tondo.app.installation.freshness_file import FreshnessFollower
from tondo.app.serving.followers.results import FollowedView
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import SECOND
from tondo.features.online.copying.changes import Epochs
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.placement.store import PlacedStore
from tondo.features.online.scanning import probe, watermark
from tondo.serving.arms.split import strip_arm_suffix
from tondo.serving.models.desired import DesiredState, load_state, with_dependencies
from tondo.training.package.manifest import parse_manifest
from tondo.training.package.package import MANIFEST_FILE, read_json
from tondo.training.package.plans import served_views

_PROBE_TTL = SECOND // 5
_MAX_PACKAGES = 16_384


@dataclass(frozen=True, slots=True)
class PackageFacts:
    """A package's model family and feature service, and the online views that it reads, by id."""

    family: str
    service: str
    views: Mapping[str, FeatureView]


class ServedState:
    """The models and views of one platform. It may be shared between threads."""

    def __init__(self, platform: Platform) -> None:
        self.platform = platform
        self.package = lru_cache(_MAX_PACKAGES)(self._read_package)
        self._freshness = FreshnessFollower(platform.home)
        self._probes: dict[str, tuple[int, EntityCells]] = {}

    @cached_property
    def online(self) -> PlacedStore:
        """The online store."""
        return self.platform.online()

    def serving(self, names: Iterable[str]) -> tuple[set[str], DesiredState]:
        """Returns the models with their fallbacks and parts, and the state for only those."""
        state = self._desired_state()
        policies = {policy.model: policy for policy in state.policies}
        followed = with_dependencies(names, policies)
        models = [model for model in state.models if strip_arm_suffix(model.name) in followed]
        subjects = {f"models/{name}" for name in followed}
        subjects.update(f"features/{self.package(model.digest).service}" for model in models)
        return followed, DesiredState(
            models=tuple(replace(model, path="") for model in models),
            policies=tuple(policies[name] for name in sorted(followed & policies.keys())),
            splits=tuple(split for split in state.splits if split.model in followed),
            projects={n: project for n, project in state.projects.items() if n in subjects},
        )

    def views(self, digests: Collection[str]) -> dict[str, FeatureView]:
        """Returns the online views that these packages read, by id."""
        return {name: view for each in digests for name, view in self.package(each).views.items()}

    def freshness(self, digests: Collection[str]) -> dict[str, dict[str, Any]]:
        """Returns how current the views of these packages are, as JSON data by id."""
        self._freshness.refresh()
        records, roots = self._freshness.latest.value.views, {d.partition("/")[0] for d in digests}
        views = self.views(digests).keys() & records.keys()
        return {view: asdict(records[view].for_models(roots)) for view in views}

    def rights(self, projects: tuple[str, ...]) -> DataRights:
        """Returns what a viewer of these projects may read now."""
        with self.platform.catalog() as catalog:
            return DataRights.load(catalog, Identity("", dict.fromkeys(projects, Role.VIEWER)))

    def epochs(self) -> Epochs:
        """Returns the epochs of the platform's online views."""
        cluster = self.platform.cluster()
        erasure = FollowerRegistry(self.platform.home).erasure_epoch()
        return Epochs(erasure, cluster.id if cluster else "")

    def describe_view(self, view: str, epochs: Epochs) -> FollowedView:
        """Returns a view's state. Raises Unavailable."""
        now, cached = self.platform.clock.now(), self._probes.get(view)
        if cached is None or not 0 < now - cached[0] < _PROBE_TTL:
            cached = self._probes[view] = now, probe(self.online, view)
        version, positions = cached[1].version, cached[1].positions
        stamp = hashlib.sha256(repr((version, positions, epochs)).encode()).hexdigest()[:16]
        if version is None:
            return {"stamp": stamp, "cut": None, "watermark": None}
        return {"stamp": stamp, "cut": version.cut, "watermark": watermark(version, positions)}

    def _desired_state(self) -> DesiredState:
        try:
            status = self.platform.home.serving_state.stat()
        except FileNotFoundError:
            return DesiredState()
        return _read_state(self.platform.home.serving_state, status.st_ino, status.st_mtime_ns)

    def _read_package(self, digest: str) -> PackageFacts:
        path = self.platform.artifacts().path(digest)
        manifest = parse_manifest(read_json(path / MANIFEST_FILE))
        return PackageFacts(manifest.family, manifest.plan.name, served_views(manifest))


@lru_cache(1)
def _read_state(path: Path, *file_signature: int) -> DesiredState:
    return load_state(path) or DesiredState()
