"""Deletes the packages of old, unused model versions, but retains their metadata.

A version is marked as pruned before its package is deleted, so an interruption can only leave
orphaned packages. The next prune removes them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache, partial
from itertools import batched, islice
from typing import Any

from tondo.app.catalog.production import without_drafts
from tondo.app.catalog.run_phases import ACTIVE_PHASES
from tondo.app.catalog.specs import SPEC_TYPES, DeploymentSpec
from tondo.app.control.client import ControlledGallery, control
from tondo.app.data.features import logged_version_filter
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.models.registry.results import ModelPruningCandidate, ModelPruningResult
from tondo.app.models.runs import refresh_run_state
from tondo.app.times import format_time
from tondo.features.durations import DAY
from tondo.serving.prediction_logs.buffer import base_table_name, table_name
from tondo.training.gallery import Gallery, ModelVersion, having, reasons_to_keep

_BATCH_SIZE = 1_000


@dataclass(frozen=True, slots=True)
class PruningCandidate:
    """A version old enough to prune. ``kept_for`` is the reason to retain it, if any."""

    version: ModelVersion
    bytes: int
    kept_for: str = ""

    def data(self) -> ModelPruningCandidate:
        """Returns the JSON form used by ``tondo models prune``."""
        return {
            "version": self.version.name,
            "createdAt": format_time(self.version.created_at),
            "bytes": self.bytes,
            "keptFor": self.kept_for,
        }


@dataclass(frozen=True, slots=True)
class PruningPlan:
    """A pruning plan. ``left`` lists the packages orphaned by an interrupted prune."""

    before: int
    old: tuple[PruningCandidate, ...]
    left: Mapping[str, int]

    @property
    def versions_to_prune(self) -> list[PruningCandidate]:
        """The versions whose packages will be deleted."""
        return [candidate for candidate in self.old if not candidate.kept_for]

    @property
    def package_sizes(self) -> dict[str, int]:
        """The size in bytes of each package to delete, by digest."""
        return {
            **self.left,
            **{candidate.version.digest: candidate.bytes for candidate in self.versions_to_prune},
        }

    def data(self) -> ModelPruningResult:
        """Returns the plan in JSON form, with the total bytes to free."""
        return {
            "versions": [candidate.data() for candidate in self.old],
            "packages": len(self.package_sizes),
            "bytes": sum(self.package_sizes.values()),
        }


def plan_pruning(platform: MetadataAndLake, keep: int, older_than: int) -> PruningPlan:
    """Selects the model versions to prune.

    Candidates must be older than ``older_than`` µs. The ``keep`` most recent versions in each
    family are always retained, and drafts do not displace the others.
    """
    cutoff, artifacts = platform.clock.now() - older_than, platform.artifacts()
    find_usage, retention_reasons, orphaned_packages = (
        _usage_lookup(platform),
        list[tuple[ModelVersion, str]](),
        dict[str, int](),
    )
    warm_starts: list[ModelVersion] = []
    with platform.catalog() as catalog, platform.gallery() as gallery:
        for family in gallery.families():
            versions = gallery.list(family)
            unpruned_versions = [version for version in versions if version.pruned_at is None]
            newest = islice(without_drafts(catalog, gallery, reversed(unpruned_versions)), keep)
            usage_by_version = {v.version: "newest without drafts" for v in newest} | {
                v.version: reason for v in unpruned_versions if (reason := find_usage(v))
            }
            moves = gallery.history(family)
            retention_reasons += reasons_to_keep(
                unpruned_versions, moves, usage_by_version, keep=keep, before=cutoff
            )
            digests = {v.digest for v in versions if v.pruned_at and v.digest in artifacts}
            orphaned_packages |= {
                digest: artifacts.size(digest)
                for digest in digests
                if not _referencing_versions(gallery, digest)
            }
            warm_starts += (version for version in unpruned_versions if version.started_from)
        names_to_prune = {version.name for version, reason in retention_reasons if not reason}
        children = {  # this adds the parents in other families
            each.started_from: f"parent of {each.name}"
            for each in warm_starts
            if each.name not in names_to_prune
            and not each.started_from.startswith(f"{each.family}:")
        }
        retention_reasons = [(v, why or children.get(v.name, "")) for v, why in retention_reasons]
        names_to_prune -= children.keys()

        def sharing_reason(version: ModelVersion) -> str:
            """Returns a reason to retain the package if a retained version shares it."""
            sharing_versions = (
                name
                for name in _referencing_versions(gallery, version.digest)
                if name not in names_to_prune
            )
            return next((f"package of {name}" for name in sharing_versions), "")

        candidates = [
            PruningCandidate(
                version, artifacts.size(version.digest), reason or sharing_reason(version)
            )
            for version, reason in retention_reasons
        ]
    return PruningPlan(cutoff, tuple(candidates), orphaned_packages)


def prune(platform: Platform, plan: PruningPlan, caller: str) -> int:
    """Marks the planned versions as pruned and deletes their packages. Returns the bytes freed.

    Versions that came into use after planning are skipped.
    """
    find_usage = _usage_lookup(platform)
    names = [
        (version.family, version.version)
        for candidate in plan.versions_to_prune
        if not find_usage(version := candidate.version)
    ]
    with control(platform, caller) as control_service:
        writer = ControlledGallery(platform, control_service)
        for batch in batched(names, _BATCH_SIZE, strict=False):
            writer.prune(batch, actor=whoami())
    artifacts, freed_bytes = platform.artifacts(), 0
    # Copying a home resets file times, so require an age of at most one day.
    cutoff = max(plan.before, platform.clock.now() - DAY)
    with platform.gallery() as gallery:
        for digest, size in plan.package_sizes.items():
            if not _referencing_versions(gallery, digest) and artifacts.remove(digest, cutoff):
                freed_bytes += size
    return freed_bytes


def _usage_lookup(platform: MetadataAndLake) -> Callable[[ModelVersion], str]:
    """Returns a function that maps a version to the resource using it, or to "" if unused.

    A version counts as in use while its family has an active training run. It also counts as in use
    if it appears in the prediction log, because its package is needed to interpret the logged
    features.
    """
    with platform.catalog() as catalog:
        resources = catalog.list(*(kind for kind in SPEC_TYPES if kind != "Run"))
        runs = [
            refresh_run_state(platform, run) for run in catalog.list_by_phase("Run", *ACTIVE_PHASES)
        ]
    active_runs = {
        active_run.resource.spec["model"]: active_run.resource.address
        for active_run in runs
        if active_run.status.phase in ACTIVE_PHASES
    }
    deployment_specs = [s.resource.spec for s in resources if s.resource.kind == "Deployment"]
    families = {
        DeploymentSpec.model_validate(spec).served_name: spec["family"] for spec in deployment_specs
    }
    lake = platform.lake()
    has_served = cache(partial(logged_version_filter, lake))
    logs = {name for table in lake.tables() for name in (table, base_table_name(table))}
    consumers: dict[Any, str] = {}
    """Maps a (family, version) pair or a package digest to the resource that uses it."""
    for stored_resource in resources:
        spec, detail = stored_resource.resource.spec, stored_resource.status.detail
        family = spec.get("family") or families.get(spec.get("model", ""))
        versions = [
            *((family, number) for number in _version_numbers([spec, detail])),
            *_iter_package_digests(detail),
        ]
        consumers |= dict.fromkeys(versions, stored_resource.resource.address)

    def find_usage(version: ModelVersion) -> str:
        consumer = (
            active_runs.get(version.family)
            or consumers.get((version.family, version.version))
            or consumers.get(version.digest)
        )
        if consumer or table_name(version.family) not in logs:
            return consumer or ""
        return "logged answers" if has_served(version.family)(version.version) else ""

    return find_usage


def _version_numbers(data: Any) -> Iterator[int]:
    """Yields every version number in a resource's data, including rollback targets."""
    if isinstance(data, Mapping):
        number = str(data.get("version")).removeprefix("@")
        if number.isdecimal():
            yield int(number)
        data = data.values()
    elif not isinstance(data, list | tuple):
        return
    for child in data:
        yield from _version_numbers(child)


def _iter_package_digests(data: Any) -> Iterator[str]:
    """Yields all package digests in a status, including those of previously deployed models."""
    if isinstance(data, Mapping):
        if isinstance(data.get("digest"), str):
            yield data["digest"].partition("/")[0]
        for child in data.values():
            yield from _iter_package_digests(child)


def _referencing_versions(gallery: Gallery, digest: str) -> list[str]:
    """Returns the names of the unpruned versions that reference a package."""
    versions = gallery.search(having("digest", digest))
    return [version.name for version in versions if version.pruned_at is None]
