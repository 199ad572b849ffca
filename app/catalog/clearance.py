"""Decides whether a version may get the callers of another. Every path to callers asks here.

It reads only stored evidence, and says so if that is missing. A run then measures it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

from tondo.app.catalog.deployment_status import VersionCandidate, progress_from_status
from tondo.app.catalog.language_models import AdapterVersion, adapter_state
from tondo.app.catalog.production import production_version, was_champion
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.run_phases import ACTIVE_PHASES
from tondo.app.catalog.run_status import gate_failure_reason, run_message
from tondo.app.catalog.specs import CHAMPION, parse_version_reference
from tondo.app.catalog.store import Catalog
from tondo.app.catalog.version_checks import (
    VersionCheck,
    applied_definition,
    check_runs,
    is_forced,
    latest_check_run,
    tensor_use,
)
from tondo.app.errors import DamagedData, NotFound
from tondo.features.durations import MINUTE
from tondo.features.findings import Finding
from tondo.features.system.clock import Clock
from tondo.training.gallery import Gallery, ModelVersion, aliases_of

if TYPE_CHECKING:
    from tondo.training.artifacts import ArtifactStore
    from tondo.training.gates.objections import Interface, Objections

_ABSOLUTE_GATES = frozenset({"min_primary", "max_calibration_error", "limits"})
_RETRY_AFTER = MINUTE
"""How long a failed check holds a version, before the next request starts another."""


@dataclass(frozen=True, slots=True)
class Clearance:
    """The answer for one version. If it is ``running``, ``run`` will bring the evidence."""

    state: Literal["passed", "held", "unchecked", "running"]
    why: str
    run: str = ""
    findings: tuple[Finding, ...] = ()
    has_rows: bool = True


@dataclass(frozen=True, slots=True)
class Gatekeeper:
    """Answers from the catalog, the registry and the packages' manifests. It runs no user code."""

    catalog: Catalog
    gallery: Gallery
    artifacts: ArtifactStore
    clock: Clock

    def predecessors(self, family: str, alias: str) -> list[ModelVersion | None]:
        """Returns the versions whose callers an alias stands for. None means no predecessor."""
        holder = aliases_of(self.gallery.history(family)).get(alias)
        if alias == CHAMPION:
            return [production_version(self.catalog, self.gallery, family) if holder else None]
        versions: dict[int | None, ModelVersion | None] = {}
        for stored in self.catalog.list("Deployment", "Adapter"):
            kind, spec = stored.resource.kind, stored.resource.spec
            if (spec["family"], parse_version_reference(spec["version"])) == (family, alias):
                is_adapter = kind == "Adapter"
                state = adapter_state(stored) if is_adapter else progress_from_status(stored.status)
                served = self._served_version(family, state.serving)
                version = served or (self.gallery.get(family, holder) if holder else None)
                versions[_number(version)] = version
        return [*versions.values()]

    def predecessor(
        self, version: ModelVersion, serving: VersionCandidate | AdapterVersion | None
    ) -> ModelVersion | None:
        """Returns what a version must match at a deployment or an adapter, given its status.

        A new one has no callers to keep. But it must not be a way around a hold, so a version
        that has lost a comparison faces the champion there.
        """
        if served := self._served_version(version.family, serving):
            return served
        runs = self.catalog.find("Run", version.lineage.run_id), *check_runs(self.catalog, version)
        has_lost = any(check and check.problem for check in map(VersionCheck.of, runs))
        return self.predecessors(version.family, CHAMPION)[0] if has_lost else None

    def _served_version(
        self, family: str, serving: VersionCandidate | AdapterVersion | None
    ) -> ModelVersion | None:
        """Returns the version in a resource's status, unless that was of another family."""
        with suppress(NotFound):
            version = self.gallery.get(family, serving.version) if serving else None
            if version and serving and serving.digest.partition("/")[0] == version.digest:
                return version
        return None

    def objections(self, family: str) -> Objections:
        """Returns the rules for the findings of a family's versions."""
        from tondo.training.gates.objections import Objections  # which loads NumPy

        stored = self.catalog.find("ModelFamily", family)
        project = self.catalog.find("Project", stored.resource.project) if stored else None
        spec: Mapping[str, Any] = project.resource.spec if project else {}
        return Objections(spec, tensor_use(self.catalog, family, self.clock.now()))

    def ask(
        self,
        version: ModelVersion,
        predecessor: ModelVersion | None,
        targets: Sequence[str],
        *,
        training: VersionCheck | None = None,
        since: int | None = None,
    ) -> Clearance:
        """Says whether a version may replace its predecessor at an alias or a resource.

        ``targets`` name those, for ``is_forced``. ``training`` is the check of the run that
        asks. An earlier check than ``since`` counts only if it had rows and came to a result.
        """
        if predecessor is not None and predecessor.version == version.version:
            return Clearance("passed", "it is already served")
        if was_champion(self.gallery, version):
            return Clearance("passed", "it has been the champion")
        if is_forced(self.catalog, version, targets):
            return Clearance("passed", "it was forced")
        run = None if version.lineage.origin else self.catalog.find("Run", version.lineage.run_id)
        if training is None and run is not None and run.status.phase in ACTIVE_PHASES:
            why = f"the training run for {version.name} has not finished"
            return Clearance("running", why, run.resource.name)
        training = training or VersionCheck.of(run)
        if training is None and (reason := gate_failure_reason(self.catalog, version)):
            return Clearance("held", reason)
        applied, provisional = applied_definition(self.catalog, version.family), None
        if training is not None and (problem := training.problem_against(predecessor)) is not None:
            if training.has_criteria_of(applied):
                provisional = self._conclude(version, predecessor, problem, training)
                has_bar = predecessor or _ABSOLUTE_GATES.intersection(applied.get("gates", ()))
                if not has_bar or training.has_rows_of(applied):
                    return provisional
            elif problem and not training.is_applied:  # its author's own gates were stricter
                return Clearance("held", problem)
        if reason := self.objection(version, predecessor, training):
            return Clearance("held", reason)
        if run or (version.lineage.origin and self._has_model(version.family)):
            clearance = self._measured(version, predecessor, training, since)
            # Other rows than the applied ones count only if those cannot judge the version.
            return clearance if clearance.has_rows else provisional or clearance
        why = "no run or applied model says which rows to use"
        return self._conclude(
            version, predecessor, "", VersionCheck(None, "", why=why, has_rows=False)
        )

    def _has_model(self, family: str) -> bool:
        stored = self.catalog.find("ModelFamily", family)
        return bool(stored and (stored.resource.origin or stored.resource.spec.get("definition")))

    def _measured(
        self,
        version: ModelVersion,
        predecessor: ModelVersion | None,
        training: VersionCheck | None,
        since: int | None,
    ) -> Clearance:
        unchecked = Clearance("unchecked", "it has yet to be checked")
        if (run := latest_check_run(self.catalog, version, predecessor)) is None:
            return unchecked
        if run.status.phase in ACTIVE_PHASES:
            return Clearance("running", f"{version.name} is being checked", run.resource.name)
        is_earlier = since is not None and run.created_at < since
        if (check := VersionCheck.of(run)) is None:
            if is_earlier or self.clock.now() > run.status.detail["at"] + _RETRY_AFTER:
                return unchecked
            if run.status.detail.get("transient"):
                why = f"the check of {version.name} will be repeated: {run_message(run)}"
                return Clearance("running", why, run.resource.name)
            return Clearance("held", f"it could not be checked: {run_message(run)}")
        applied = applied_definition(self.catalog, version.family)
        is_current = check.has_criteria_of(applied) and check.has_rows_of(applied)
        if not is_current or (is_earlier and not check.has_rows):
            return unchecked
        return self._conclude(version, predecessor, check.problem, check, training)

    def _conclude(
        self,
        version: ModelVersion,
        predecessor: ModelVersion | None,
        problem: str,
        check: VersionCheck,
        training: VersionCheck | None = None,
    ) -> Clearance:
        if reason := problem or self.objection(version, predecessor, check, training):
            return Clearance("held", reason, has_rows=check.has_rows)
        if check.has_rows:
            return Clearance("passed", check.why if check.against == _number(predecessor) else "")
        why = f"no rows to judge it by: {check.why}"
        if predecessor is None:
            return Clearance("passed", why, has_rows=False)
        if "" != version.target != predecessor.target != "":
            return Clearance("held", f"it predicts {version.target}, not {predecessor.target}")
        message = f"{version.name} was not compared with {predecessor.name}, because {check.why}"
        finding = Finding("uncompared-version", message, subject=version.family)
        if reason := self.objections(version.family).reason((), [finding]):
            return Clearance("held", reason)
        return Clearance("passed", why, findings=(finding,), has_rows=False)

    def objection(
        self, version: ModelVersion, predecessor: ModelVersion | None, *checks: VersionCheck | None
    ) -> str:
        """Returns what holds a version whatever its metrics, or ""."""
        from tondo.training.gates.objections import RELATIVE_CODES

        objections, known = self.objections(version.family), [*filter(None, checks)]
        if defect := next((check.defect for check in known if check.defect), ""):
            return defect
        proofs = [Finding(**data) for check in known for data in check.leaks]
        suspicions = [
            Finding(**data)
            for check in known
            for data in check.findings
            if check.against == _number(predecessor) or data["code"] not in RELATIVE_CODES
        ]
        if predecessor and len(pair := [*self._interfaces(predecessor, version)]) == 2:
            old, new = pair
            if old.answer and new.answer and (change := old.answer.mismatch(new.answer)):
                return f"the champion could not be compared: {change}"
            proofs += objections.interface_changes(old, new)
        return objections.reason(proofs, suspicions)

    def _interfaces(self, *versions: ModelVersion) -> Iterator[Interface]:
        """Skips unreadable packages, which a comparison or a deployment's validation reports."""
        from tondo.training.gates.objections import Interface
        from tondo.training.language.package import read_adapter_manifest
        from tondo.training.package.manifest import parse_manifest
        from tondo.training.package.package import MANIFEST_FILE, read_json

        for version in versions:
            with suppress(NotFound, DamagedData):
                path = self.artifacts.path(version.digest)
                if version.framework == "language":
                    yield Interface(read_adapter_manifest(path).plan)
                else:
                    yield Interface.of(parse_manifest(read_json(path / MANIFEST_FILE)))


def pointer_targets(resource: Resource) -> list[str]:
    """Returns the targets on which a version can be forced for a deployment or an adapter."""
    reference = parse_version_reference(resource.spec["version"])
    return [resource.address, *([f"@{reference}"] if isinstance(reference, str) else [])]


def _number(version: ModelVersion | None) -> int | None:
    return version.version if version else None
