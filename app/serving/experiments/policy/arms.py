"""Traffic splits and guardrail checks for experiment arms."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tondo.app.catalog.deployment_status import VersionCandidate
from tondo.app.catalog.experiment_status import ExperimentState
from tondo.app.catalog.specs import ExperimentSpec
from tondo.app.serving.deployments import find_violation
from tondo.serving.arms.evidence import Tally
from tondo.serving.arms.split import CURRENT_ARM, SHADOW, Split, serving_name


@dataclass(frozen=True, slots=True)
class ServedArms:
    """The versions and traffic split of an experiment, served alongside the current version.

    Each entry in ``arms`` is a (serving name, log label, version) tuple.
    """

    arms: tuple[tuple[str, str, VersionCandidate], ...]
    split: Split


def arm_labels(name: str, spec: ExperimentSpec) -> tuple[str, ...]:
    """Returns the labels that identify an experiment's arms in the prediction log.

    In a shadow experiment, the control is the version that is currently serving.
    """
    return (
        (CURRENT_ARM, SHADOW) if spec.shadow else tuple(f"{name}.{arm.name}" for arm in spec.arms)
    )


def experiment_run_id(name: str, state: ExperimentState) -> str:
    """Returns an id for the experiment's current run, which changes when it restarts."""
    return f"{name}:{state.began}"


def served_arms(name: str, spec: ExperimentSpec, state: ExperimentState) -> ServedArms:
    """Returns the versions and traffic split for a running experiment."""
    labels, run_id = arm_labels(name, spec), experiment_run_id(name, state)
    if spec.shadow:
        arms = ((serving_name(spec.model, SHADOW), SHADOW, state.versions[1]),)
        return ServedArms(arms, Split(spec.model, name, run_id, shadowed=True))
    # Units below this experiment's range belong to other experiments in the layer, or to none.
    fractions = {CURRENT_ARM: state.place} if state.place else {}
    fractions |= dict(zip(labels, state.split_history(spec)[-1][1], strict=True))
    names = (serving_name(spec.model, label) for label in labels)
    entries = tuple(zip(names, labels, state.versions, strict=True))
    layer = f"layer:{spec.layer or name}"
    return ServedArms(
        entries, Split(spec.model, layer, run_id, fractions, by=spec.by, arm_salt=run_id)
    )


def guardrail_violation(name: str, spec: ExperimentSpec, evidence: Mapping[str, Tally]) -> str:
    """Describes the first arm that violates a guardrail relative to the control.

    Returns "" if all arms are within their limits.
    """
    control, *treatments = (evidence.get(arm, Tally()) for arm in arm_labels(name, spec))
    for arm, tally in zip(spec.arms[1:], treatments, strict=True):
        violation = find_violation(tally, control, spec.abort_if)
        if violation:
            return f"{arm.name} exceeded a guardrail: {violation}"
    return ""


def reserved_fraction(spec: ExperimentSpec) -> float:
    """Returns the fraction of units that an experiment reserves."""
    return 0.0 if spec.shadow else sum(arm.share for arm in spec.arms)


def find_free_offset(fraction: float, ranges: Sequence[tuple[float, float]]) -> float | None:
    """Returns the start of the first unallocated range of size ``fraction`` in a traffic layer."""
    start = 0.0
    for range_start, end in sorted(ranges):
        if range_start - start >= fraction - _TOLERANCE:
            return start
        start = max(start, end)
    return start if 1 - start >= fraction - _TOLERANCE else None


_TOLERANCE = 1e-9
