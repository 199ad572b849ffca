"""The course of an experiment, and what the replicas serve for it: pure functions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from tondo.app.catalog.deployment_status import Candidate
from tondo.app.catalog.resources import Condition, Resource, Status, Stored
from tondo.app.catalog.specs import DeploymentSpec, ExperimentSpec
from tondo.app.deployments.policy.rollout import breach
from tondo.features.fingerprint import fingerprint_of
from tondo.serving.arms.evidence import Tally
from tondo.serving.arms.split import CURRENT, SHADOW, Split, served_as

WAITING, REFUSED, RUNNING, STOPPED = "Waiting", "Refused", "Running", "Stopped"


@dataclass(frozen=True, slots=True)
class Course:
    """What the control loop stores about an experiment. Times are UTC µs.

    ``versions`` are those that its arms have had since it ``began``, or that were refused when it
    ``ended``. In its layer, its units start at ``place``, which is between 0 and 1. ``adapted`` has
    the times from which its arms have had other shares than those of the spec. ``assigned``
    identifies the settings that say who gets which version.
    """

    phase: str = WAITING
    generation: int = 0
    versions: tuple[Candidate, ...] = ()
    place: float = 0.0
    began: int = 0
    ended: int = 0
    message: str = ""
    hint: str = ""
    adapted: tuple[tuple[int, tuple[float, ...]], ...] = ()
    assigned: str = ""

    def shares(self, spec: ExperimentSpec) -> list[tuple[int, tuple[float, ...]]]:
        """The shares of the arms, each with the time from which they have held."""
        return [(self.began, tuple(arm.share for arm in spec.arms)), *self.adapted]


@dataclass(frozen=True, slots=True)
class ServedArms:
    """What the replicas serve for an experiment, beside the current version of its model.

    Each arm has the name that it is served under, its name in the log, and its version.
    """

    arms: tuple[tuple[str, str, Candidate], ...]
    split: Split


def labels_of(name: str, spec: ExperimentSpec) -> tuple[str, ...]:
    """The names of an experiment's arms in the prediction log.

    Beside a shadow, the control is whatever answers.
    """
    return (CURRENT, SHADOW) if spec.shadow else tuple(f"{name}.{arm.name}" for arm in spec.arms)


def run_of(name: str, course: Course) -> str:
    """A name for the time since an experiment last began."""
    return f"{name}:{course.began}"


def served_arms(name: str, spec: ExperimentSpec, course: Course) -> ServedArms:
    """What the replicas serve for a running experiment."""
    labels, run = labels_of(name, spec), run_of(name, course)
    if spec.shadow:
        arms = ((served_as(spec.model, SHADOW), SHADOW, course.versions[1]),)
        return ServedArms(arms, Split(spec.model, name, run, shadowed=True))
    # Units below this experiment's range belong to other experiments in the layer, or to none.
    shares = {CURRENT: course.place} if course.place else {}
    shares |= dict(zip(labels, course.shares(spec)[-1][1], strict=True))
    names = (served_as(spec.model, label) for label in labels)
    beside = tuple(zip(names, labels, course.versions, strict=True))
    layer = f"layer:{spec.layer or name}"
    return ServedArms(beside, Split(spec.model, layer, run, shares, by=spec.by, arm_salt=run))


def harmful(name: str, spec: ExperimentSpec, evidence: Mapping[str, Tally]) -> str:
    """Which arm certainly fails more often than the control, and why; empty if none."""
    control, *others = (evidence.get(arm, Tally()) for arm in labels_of(name, spec))
    for arm, tally in zip(spec.arms[1:], others, strict=True):
        why = breach(tally, control, spec.abort_if)
        if why:
            return f"{arm.name} does harm: {why}"
    return ""


def share_of(spec: ExperimentSpec) -> float:
    """The share of the units that an experiment needs for itself."""
    return 0.0 if spec.shadow else sum(arm.share for arm in spec.arms)


def free_place(share: float, ranges: Sequence[tuple[float, float]]) -> float | None:
    """The first place in a layer with room for a share, given the starts and ends of others."""
    start = 0.0
    for begin, end in sorted(ranges):
        if begin - start >= share - _ROUNDING:
            return start
        start = max(start, end)
    return start if 1 - start >= share - _ROUNDING else None


_ROUNDING = 1e-9


def stopped(course: Course, why: str, now: int) -> Course:
    """The experiment ends, unless it has done so, and the current version answers everybody."""
    ended = course.ended if course.phase == STOPPED else now
    return replace(course, phase=STOPPED, ended=ended, message=why, hint="")


def has_stopped(stored: Stored) -> bool:
    """Whether this is an experiment that has ended."""
    return stored.resource.kind == "Experiment" and stored.status.phase == STOPPED


def course_in(stored: Stored) -> Course:
    """The course of an experiment, which begins again if its units or versions have changed."""
    spec, course = ExperimentSpec.model_validate(stored.resource.spec), course_of(stored.status)
    assigned = fingerprint_of(spec.model_dump(mode="json", include=_ASSIGNING))
    if course.assigned and course.assigned != assigned:
        course = Course()
    return replace(course, generation=stored.generation, assigned=assigned)


_ASSIGNING = {"model", "arms", "by", "layer", "shadow", "start"}
"""The settings that say who gets which version."""


def course_of(status: Status) -> Course:
    """The course stored in a status."""
    if not status.phase:
        return Course()
    shown, detail = status.condition(RUNNING), dict(status.detail)
    versions = tuple(Candidate(**each) for each in detail.pop("versions"))
    adapted = tuple((since, tuple(shares)) for since, shares in detail.pop("adapted", ()))
    return Course(
        status.phase,
        status.observed_generation,
        versions,
        **detail,
        message=shown.message if shown else "",
        hint=shown.hint if shown else "",
        adapted=adapted,
    )


def status_of_course(course: Course, before: Status, now: int) -> Status:
    """The course as a status, with the condition Running."""
    phase = course.phase
    running = Condition(RUNNING, phase == RUNNING, phase, course.message, hint=course.hint)
    detail: Mapping[str, Any] = {
        "versions": [asdict(each) for each in course.versions],
        "place": course.place,
        "began": course.began,
        "ended": course.ended,
        "assigned": course.assigned,
        **({"adapted": course.adapted} if course.adapted else {}),
    }
    return Status(course.generation, phase, (running.since(before, now),), detail)


def tries(other: Resource, resource: Resource) -> bool:
    """Whether ``other`` is an experiment on the model that the deployment ``resource`` serves."""
    if (other.kind, resource.kind) != ("Experiment", "Deployment"):
        return False
    return bool(DeploymentSpec.model_validate(resource.spec).served_as == other.spec["model"])
