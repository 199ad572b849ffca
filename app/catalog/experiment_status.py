"""Converts between an experiment's state and its catalog status."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

from tondo.app.catalog.deployment_status import VersionCandidate
from tondo.app.catalog.resources import Resource, Status, StatusCondition, StoredResource
from tondo.app.catalog.specs import DeploymentSpec, ExperimentSpec
from tondo.features.definitions.fingerprint import fingerprint_of

WAITING, REFUSED, RUNNING, STOPPED = "Waiting", "Refused", "Running", "Stopped"


@dataclass(frozen=True, slots=True)
class ExperimentState:
    """An experiment's state, stored between control loop steps. Times are UTC µs.

    Attributes:
        versions: The arms' model versions, as resolved when the experiment started or was rejected.
        place: The offset of the experiment's units in its layer, between 0 and 1.
        adapted: Each change to the arms' traffic fractions, with the time it took effect.
        assigned: A fingerprint of the settings that assign units to versions.
    """

    phase: str = WAITING
    generation: int = 0
    versions: tuple[VersionCandidate, ...] = ()
    place: float = 0.0
    began: int = 0
    ended: int = 0
    message: str = ""
    hint: str = ""
    adapted: tuple[tuple[int, tuple[float, ...]], ...] = ()
    assigned: str = ""

    def split_history(self, spec: ExperimentSpec) -> list[tuple[int, tuple[float, ...]]]:
        """Returns the traffic split history as (start time, fraction per arm) pairs."""
        return [(self.began, tuple(arm.share for arm in spec.arms)), *self.adapted]


def mark_stopped(state: ExperimentState, reason: str, now: int) -> ExperimentState:
    """Marks the experiment as stopped, so that the current version serves all traffic."""
    end_time = state.ended if state.phase == STOPPED else now
    return replace(state, phase=STOPPED, ended=end_time, message=reason, hint="")


def has_stopped(stored_resource: StoredResource) -> bool:
    """Returns whether ``stored_resource`` is a stopped experiment."""
    return stored_resource.resource.kind == "Experiment" and stored_resource.status.phase == STOPPED


def current_experiment_state(experiment: StoredResource) -> ExperimentState:
    """Returns an experiment's state, which resets if its assignment settings have changed."""
    spec, state = (
        ExperimentSpec.model_validate(experiment.resource.spec),
        stored_experiment_state(experiment.status),
    )
    fingerprint = fingerprint_of(spec.model_dump(mode="json", include=_ASSIGNMENT_FIELDS))
    if state.assigned and state.assigned != fingerprint:
        state = ExperimentState()
    return replace(state, generation=experiment.generation, assigned=fingerprint)


_ASSIGNMENT_FIELDS = {"model", "arms", "by", "layer", "shadow", "start"}
"""The settings that determine how units are assigned to versions."""


def stored_experiment_state(status: Status) -> ExperimentState:
    """Reads an experiment's state from its status."""
    if not status.phase:
        return ExperimentState()
    running_condition, detail = status.condition(RUNNING), dict(status.detail)
    versions = tuple(VersionCandidate(**version) for version in detail.pop("versions"))
    split_history = tuple(
        (start_time, tuple(fractions)) for start_time, fractions in detail.pop("adapted", ())
    )
    return ExperimentState(
        status.phase,
        status.observed_generation,
        versions,
        **detail,
        message=running_condition.message if running_condition else "",
        hint=running_condition.hint if running_condition else "",
        adapted=split_history,
    )


def to_experiment_status(state: ExperimentState, previous_status: Status, now: int) -> Status:
    """Converts an experiment's state to a status with a Running condition."""
    phase = state.phase
    running_condition = StatusCondition(
        RUNNING, phase == RUNNING, phase, state.message, hint=state.hint
    )
    detail: Mapping[str, Any] = {
        "versions": [asdict(each) for each in state.versions],
        "place": state.place,
        "began": state.began,
        "ended": state.ended,
        "assigned": state.assigned,
        **({"adapted": state.adapted} if state.adapted else {}),
    }
    return Status(
        state.generation,
        phase,
        (running_condition.with_transition_time(previous_status, now),),
        detail,
    )


def experiment_uses_deployment(candidate: Resource, resource: Resource) -> bool:
    """Whether ``candidate`` is an experiment on the model served by the given deployment."""
    if (candidate.kind, resource.kind) != ("Experiment", "Deployment"):
        return False
    return bool(DeploymentSpec.model_validate(resource.spec).served_name == candidate.spec["model"])
