"""Decides what the replicas serve for the arms of an experiment, and when an arm is harmful."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tondo.app.catalog.deployment_status import Candidate
from tondo.app.catalog.experiment_status import Course
from tondo.app.catalog.specs import ExperimentSpec
from tondo.app.deployments.policy.rollout import breach
from tondo.serving.arms.evidence import Tally
from tondo.serving.arms.split import CURRENT, SHADOW, Split, served_as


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
