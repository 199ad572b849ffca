"""Deletes the packages of old model versions that nothing needs; the records of them stay.

A version is marked in the registry before its package is deleted. An interruption therefore leaves
at most packages that nothing uses, which the next run deletes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache, partial
from typing import Any

from tondo.app.catalog.run_status import OPEN
from tondo.app.catalog.specs import SPECS, DeploymentSpec
from tondo.app.control.client import control, controlled_gallery
from tondo.app.data.service.served_log import may_have_answered
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.models.results import ModelPruningCandidate, ModelPruningResult
from tondo.app.runs.service.runs import current_state
from tondo.app.times import written
from tondo.features.durations import DAY
from tondo.training.gallery import Gallery, ModelVersion, having, reasons_to_keep

_AT_ONCE = 1_000


@dataclass(frozen=True, slots=True)
class Old:
    """An old version, the size of its package, and the reason to keep it, if there is one."""

    version: ModelVersion
    bytes: int
    kept_for: str = ""

    def data(self) -> ModelPruningCandidate:
        """As ``tondo models prune -o json`` shows it."""
        return {
            "version": self.version.name,
            "createdAt": written(self.version.created_at),
            "bytes": self.bytes,
            "keptFor": self.kept_for,
        }


@dataclass(frozen=True, slots=True)
class Pruning:
    """What pruning would do; ``left`` are packages that an interrupted one has not deleted."""

    before: int
    old: tuple[Old, ...]
    left: Mapping[str, int]

    @property
    def going(self) -> list[Old]:
        """The versions that lose their packages."""
        return [each for each in self.old if not each.kept_for]

    @property
    def sizes(self) -> dict[str, int]:
        """The packages to delete, with their sizes."""
        return {**self.left, **{each.version.digest: each.bytes for each in self.going}}

    def data(self) -> ModelPruningResult:
        """The old versions, and the bytes that are freed."""
        return {
            "versions": [each.data() for each in self.old],
            "packages": len(self.sizes),
            "bytes": sum(self.sizes.values()),
        }


def plan_pruning(platform: Platform, keep: int, older_than: int) -> Pruning:
    """Finds all versions older than that (µs), except the newest ``keep`` of each family."""
    before, artifacts = platform.clock.now() - older_than, platform.artifacts()
    needs, reasons, left = _needs(platform), list[tuple[ModelVersion, str]](), dict[str, int]()
    with platform.gallery() as gallery:
        for family in gallery.families():
            versions = gallery.list(family)
            whole = [version for version in versions if version.pruned_at is None]
            needed = {v.version: why for v in whole if (why := needs(v))}
            moves = gallery.history(family)
            reasons += reasons_to_keep(whole, moves, needed, keep=keep, before=before)
            digests = {v.digest for v in versions if v.pruned_at and v.digest in artifacts}
            left |= {
                digest: artifacts.size(digest) for digest in digests if not _users(gallery, digest)
            }
        going = {version.name for version, why in reasons if not why}

        def shared(version: ModelVersion) -> str:
            """The reason to keep a package that a version which stays has, too."""
            users = (name for name in _users(gallery, version.digest) if name not in going)
            return next((f"package of {name}" for name in users), "")

        old = [
            Old(version, artifacts.size(version.digest), why or shared(version))
            for version, why in reasons
        ]
    return Pruning(before, tuple(old), left)


def prune(platform: Platform, planned: Pruning, who: str) -> int:
    """Marks the versions and deletes their packages; returns the bytes that this freed.

    What somebody has begun to need since the plan was made stays.
    """
    needs = _needs(platform)
    names = [(v.family, v.version) for old in planned.going if not needs(v := old.version)]
    with control(platform, who) as commands:
        gallery = controlled_gallery(platform, commands)
        for start in range(0, len(names), _AT_ONCE):
            gallery.prune(names[start : start + _AT_ONCE], actor=whoami())
    artifacts, freed = platform.artifacts(), 0
    # Packages that were copied with the home are as new as the copy, so a day must do.
    before = max(planned.before, platform.clock.now() - DAY)
    with platform.gallery() as gallery:
        for digest, size in planned.sizes.items():
            if not _users(gallery, digest) and artifacts.remove(digest, before):
                freed += size
    return freed


def _needs(platform: Platform) -> Callable[[ModelVersion], str]:
    """A function that names the resource that needs a version, or returns "".

    While a family is trained, all its versions are needed. So are those whose answers are in the
    prediction log: only their packages say what the logged features mean.
    """
    with platform.catalog() as catalog:
        resources = catalog.list(*(kind for kind in SPECS if kind != "Run"))
        runs = [current_state(platform, run) for run in catalog.in_phase("Run", *OPEN)]
    trained = {r.resource.spec["model"]: r.resource.address for r in runs if r.status.phase in OPEN}
    deployed = [s.resource.spec for s in resources if s.resource.kind == "Deployment"]
    families = {DeploymentSpec.model_validate(spec).served_as: spec["family"] for spec in deployed}
    has_answered = cache(partial(may_have_answered, platform.lake()))
    users: dict[Any, str] = {}
    """The resources that need a version, by its family and number or by its digest."""
    for stored in resources:
        spec, detail = stored.resource.spec, stored.status.detail
        family = spec.get("family") or families.get(spec.get("model", ""))
        versions = [*((family, number) for number in _numbers([spec, detail])), *_digests(detail)]
        users |= dict.fromkeys(versions, stored.resource.address)

    def why(v: ModelVersion) -> str:
        user = trained.get(v.family) or users.get((v.family, v.version)) or users.get(v.digest)
        return user or ("logged answers" if has_answered(v.family)(v.version) else "")

    return why


def _numbers(data: Any) -> Iterator[int]:
    """Every number of a version in the data of a resource, such as that to go back to."""
    if isinstance(data, Mapping):
        number = str(data.get("version")).removeprefix("@")
        if number.isdecimal():
            yield int(number)
        data = data.values()
    elif not isinstance(data, list | tuple):
        return
    for part in data:
        yield from _numbers(part)


def _digests(data: Any) -> Iterator[str]:
    """The packages that a status names, also those of a family that was deployed before."""
    if isinstance(data, Mapping):
        if isinstance(data.get("digest"), str):
            yield data["digest"].partition("/")[0]
        for part in data.values():
            yield from _digests(part)


def _users(gallery: Gallery, digest: str) -> list[str]:
    """The versions with this package that are not pruned."""
    versions = gallery.search(having("digest", digest))
    return [version.name for version in versions if version.pruned_at is None]
