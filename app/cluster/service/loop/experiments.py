"""Begins and ends experiments, as far as their models and layers allow it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from tondo.app.catalog.deployment_status import Candidate, Progress, Replica, Verdict, progress_of
from tondo.app.catalog.experiment_status import (
    REFUSED,
    RUNNING,
    STOPPED,
    WAITING,
    Course,
    course_in,
    course_of,
    status_of_course,
    stopped,
)
from tondo.app.catalog.resources import Stored
from tondo.app.catalog.served_models import deployment_of
from tondo.app.catalog.specs import ArmSpec, DeploymentSpec, ExperimentSpec, reference_of
from tondo.app.catalog.store import Catalog
from tondo.app.cluster.service.loop.world import World
from tondo.app.errors import Conflict, TondoError
from tondo.app.experiments.policy.arms import (
    ServedArms,
    free_place,
    harmful,
    run_of,
    served_arms,
    share_of,
)
from tondo.app.times import written
from tondo.features.durations import MINUTE
from tondo.features.system.clock import Clock
from tondo.serving.arms.evidence import Tally, merged
from tondo.training.gallery import Gallery

Judge = Callable[[Stored, Candidate], Verdict]
"""Whether a deployment may serve a version."""


@dataclass(frozen=True, slots=True)
class _Known:
    """An experiment as the catalog has it."""

    stored: Stored
    spec: ExperimentSpec
    course: Course

    @property
    def name(self) -> str:
        return self.stored.resource.name

    @property
    def layer(self) -> str:
        return self.spec.layer or self.name


@dataclass(frozen=True, slots=True)
class _Deployed:
    """The deployment that serves an experiment's model, and the version that answers."""

    stored: Stored
    spec: DeploymentSpec
    progress: Progress
    serving: Candidate


@dataclass(frozen=True, slots=True)
class Experiments:
    """All experiments; ``step`` may be interrupted and called again."""

    catalog: Catalog
    gallery: Gallery
    world: World
    judge: Judge
    clock: Clock

    def running(self) -> Mapping[str, ServedArms]:
        """What the replicas serve for experiments, by model."""
        running = [_known(stored) for stored in self.catalog.in_phase("Experiment", RUNNING)]
        return {
            each.spec.model: served_arms(each.name, each.spec, each.course)
            for each in running
            if each.course.phase == RUNNING
        }

    def step(self) -> bool:
        """Begins and ends what is due; returns whether something has changed.

        An experiment that runs keeps its place, and the others wait for it.
        """
        now, changed, running = self.clock.now(), False, list[_Known]()
        experiments = [_known(stored) for stored in self.catalog.list("Experiment")]
        experiments.sort(key=lambda each: each.course.phase != RUNNING)
        is_on = experiments and experiments[0].course.phase == RUNNING
        replicas = (self.world.replicas() if is_on else None) or ()
        for each in experiments:
            before, course = each.stored.status, self._next(each, running, replicas, now)
            if course != course_of(before):
                status = status_of_course(course, before, now)
                self.catalog.set_status("Experiment", each.name, status, expect=before)
                changed = True
            if course.phase == RUNNING:
                running.append(replace(each, course=course))
        return changed

    def _next(
        self, each: _Known, running: list[_Known], replicas: Sequence[Replica], now: int
    ) -> Course:
        spec, course = each.spec, each.course
        if course.phase == STOPPED:
            return course
        if spec.stop is not None and now >= spec.stop:
            return stopped(course, "its end time has passed", now)
        try:
            deployed = self._deployed(spec.model)
            if course.phase == RUNNING:
                evidence = _evidence(each, replicas)
                why = _overtaken(spec, course, deployed) or harmful(each.name, spec, evidence)
                if why:
                    return stopped(course, why, now)
                return replace(course, message=_message(spec, course, deployed))
            place = _place(each, running, now)
            versions = tuple(self._version(arm, deployed) for arm in spec.arms)
        except TondoError as error:
            return replace(course, phase=WAITING, message=error.what, hint=error.hint)
        if versions == course.versions and (course.phase == REFUSED or now - course.ended < MINUTE):
            return course
        return self._begun(replace(course, versions=versions, place=place), spec, deployed, now)

    def _begun(self, course: Course, spec: ExperimentSpec, deployed: _Deployed, now: int) -> Course:
        """The experiment runs, unless one of its versions is refused."""
        for arm, version in zip(spec.arms, course.versions, strict=True):
            if version == deployed.serving:
                continue
            verdict = self.judge(deployed.stored, version)
            if verdict.refused:
                phase = WAITING if verdict.again else REFUSED
                why = f"version {version.version} of {arm.name} was refused: {verdict.refused}"
                return replace(course, phase=phase, ended=now, message=why, hint=verdict.hint)
        begun = replace(course, phase=RUNNING, began=now, ended=0, hint="", adapted=())
        return replace(begun, message=_message(spec, begun, deployed))

    def _deployed(self, model: str) -> _Deployed:
        """The deployment of a model. Raises Conflict if it serves nothing yet."""
        stored, spec = deployment_of(model, self.catalog.list("Deployment"))
        progress = progress_of(stored.status)
        if progress.serving is None:
            what = f"{stored.resource.address} does not serve a version yet"
            raise Conflict(what, f"See why: tondo why {stored.resource.address}")
        return _Deployed(stored, spec, progress, progress.serving)

    def _version(self, arm: ArmSpec, deployed: _Deployed) -> Candidate:
        """The version of an arm. Raises NotFound if there is none, and Conflict if it changes."""
        if arm.version is None:
            target, verdict = deployed.progress.target, deployed.progress.verdict
            is_refused = verdict is not None and bool(verdict.refused)
            if target not in (None, deployed.serving) and not is_refused:
                address = deployed.stored.resource.address
                hint = f"Check its progress: tondo why {address}"
                raise Conflict(f"{address} is changing its version", hint)
            return deployed.serving
        version = self.gallery.get(deployed.spec.family, reference_of(arm.version))
        return Candidate(version.version, version.package(deployed.spec.part))


def _known(stored: Stored) -> _Known:
    spec = ExperimentSpec.model_validate(stored.resource.spec)
    return _Known(stored, spec, course_in(stored))


def _overtaken(spec: ExperimentSpec, course: Course, deployed: _Deployed) -> str:
    """Which new version ends the experiment, because its arms would keep it from some units."""
    for arm, version in zip(spec.arms, course.versions, strict=True):
        if arm.version is None and version != deployed.serving and not spec.shadow:
            address = deployed.stored.resource.address
            return f"{address} serves version {deployed.serving.version} now, not {version.version}"
    return ""


def _evidence(each: _Known, replicas: Sequence[Replica]) -> Mapping[str, Tally]:
    """What the replicas have seen of an experiment's arms."""
    run = run_of(each.name, each.course)
    reports = [slot.evidence for held in replicas if (slot := held.get(each.spec.model))]
    return merged(report["arms"] for report in reports if report.get("stage") == run)


def _place(each: _Known, running: list[_Known], now: int) -> float:
    """The place in its layer. Raises Conflict if the experiment cannot begin yet."""
    spec = each.spec
    if spec.start is not None and now < spec.start:
        raise Conflict(f"it starts at {written(spec.start)}")
    for other in running:
        if other.spec.model == spec.model:
            hint = "It begins when that one stops, or add its arms to that one."
            raise Conflict(f"Experiment/{other.name} is running on {spec.model}", hint)
    others = [other for other in running if other.layer == each.layer]
    ranges = [(o.course.place, o.course.place + share_of(o.spec)) for o in others]
    place = free_place(share_of(spec), ranges)
    if place is None:
        names = ", ".join(other.name for other in others)
        hint = "Wait until one stops, or use smaller shares."
        raise Conflict(f"layer {each.layer} has no room beside {names}", hint)
    return place


def _message(spec: ExperimentSpec, course: Course, deployed: _Deployed) -> str:
    """What happens to the units of a running experiment."""
    if deployed.progress.stage >= 0:
        return f"pauses while {deployed.stored.resource.address} rolls out another version"
    if spec.shadow:
        return f"version {course.versions[1].version} scores requests, and answers none"
    arms = zip(spec.arms, course.versions, course.shares(spec)[-1][1], strict=True)
    return ", ".join(
        f"{a.name}: version {v.version} for {share:.3g} of all units" for a, v, share in arms
    )
