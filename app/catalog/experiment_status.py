"""The status of an experiment, as the catalog stores it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

from tondo.app.catalog.deployment_status import Candidate
from tondo.app.catalog.resources import Condition, Resource, Status, Stored
from tondo.app.catalog.specs import DeploymentSpec, ExperimentSpec
from tondo.features.definitions.fingerprint import fingerprint_of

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
