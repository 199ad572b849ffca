"""Computes the actions that turn the observed state into the desired one: a pure function."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from tondo.app.catalog.deployment_status import (
    STAGING,
    VALIDATING,
    Candidate,
    Replica,
    RolloutProgress,
)
from tondo.app.deployments.policy.dedicated_replicas import Stage, next_stage, served_by
from tondo.app.deployments.policy.rollout import split_of, stage_at
from tondo.app.deployments.policy.state_machine import Deployment, advance, outage_of
from tondo.app.experiments.policy.arms import ServedArms
from tondo.serving.arms.split import CURRENT, Split, serving_name
from tondo.serving.capacity.dedicated_replicas import NO_RESOURCES, Needs, Own


@dataclass(frozen=True, slots=True)
class Served:
    """A model that the replicas should serve; ``tier`` 1 has the highest priority.

    Each arm is served under its own name. The main model's ``split`` divides requests among the
    arms.
    """

    model: str
    version: int
    digest: str
    tier: int = 3
    arm: str = CURRENT
    split: Split | None = None


@dataclass(frozen=True, slots=True)
class Desired:
    """The desired state: deployments, the feature services' digest, and named actors.

    ``own`` lists the models that need dedicated replicas. ``arms`` maps models to their experiment
    arms.
    """

    deployments: tuple[Deployment, ...] = ()
    services: str = ""
    actors: frozenset[str] = frozenset()
    own: frozenset[str] = frozenset()
    arms: Mapping[str, ServedArms] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Observed:
    """The observed cluster state.

    ``targets`` maps each deployment to its candidate, or to the reason it has none. ``pushed``,
    ``pushed_services`` and ``generation`` describe the last push to the replicas. ``replicas`` is
    None while Serve is not responding. ``actors`` are the live actors, and ``crowded`` is the
    subset that should move to another node. ``own`` holds the dedicated replicas, or None if
    unknown.
    """

    progress: Mapping[str, RolloutProgress] = field(default_factory=dict)
    targets: Mapping[str, Candidate | str] = field(default_factory=dict)
    pushed: tuple[Served, ...] = ()
    pushed_services: str = ""
    generation: int = 0
    replicas: Sequence[Replica] | None = None
    actors: frozenset[str] = frozenset()
    crowded: frozenset[str] = frozenset()
    own: Mapping[str, Own] | None = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Validate:
    """Check a candidate's package in a child process and store the verdict."""

    deployment: str
    family: str
    candidate: Candidate


@dataclass(frozen=True, slots=True)
class Push:
    """Push the state to every replica; ``services`` is the digest of the feature services."""

    models: tuple[Served, ...]
    services: str


@dataclass(frozen=True, slots=True)
class StartActor:
    """Start a named actor unless it is already running."""

    name: str


@dataclass(frozen=True, slots=True)
class StopActor:
    """Stop a named actor that is no longer needed, or runs on the wrong node."""

    name: str


@dataclass(frozen=True, slots=True)
class MoveOwn:
    """Move a model's dedicated replicas to their next stage."""

    model: str
    to: Stage
    needs: Needs


@dataclass(frozen=True, slots=True)
class Remember:
    """Save a deployment's progress if the stored value still equals ``before``."""

    deployment: str
    progress: RolloutProgress
    before: RolloutProgress


Action = Validate | Push | StartActor | StopActor | MoveOwn | Remember


def reconcile(
    desired: Desired, observed: Observed, now: int, *, staging_timeout: int = 60_000_000
) -> tuple[Action, ...]:
    """Returns the next actions needed to reach the desired state, if any.

    Actions are safe to lose or repeat: the next call returns whatever is still outstanding.
    """
    by_name = sorted(desired.deployments, key=lambda each: each.name)
    owners = {each.model: each.name for each in reversed(by_name)}  # of several, the first by name
    states: dict[str, RolloutProgress] = {}
    for deployment in desired.deployments:
        target = observed.targets.get(deployment.name, f"{deployment.family} has no version yet")
        owner = owners[deployment.model]
        if owner != deployment.name:
            target = f"deployment {owner} already serves as {deployment.model}"
        before = observed.progress.get(deployment.name, RolloutProgress())
        after = advance(deployment, before, target, observed.replicas, now, staging_timeout)
        outage = outage_of(deployment.model, after, observed.replicas)
        states[deployment.name] = after if outage == after.outage else replace(after, outage=outage)
        if owner != deployment.name:
            hint = f"Use a different model name, or run: tondo delete Deployment/{deployment.name}"
            states[deployment.name] = replace(states[deployment.name], hint=hint)
    served = _models(desired, states)
    dedicated = desired.own & {each.model for each in served}
    if observed.own is not None:
        for deployment in desired.deployments:
            placement = served_by(deployment.model in dedicated, observed.own.get(deployment.model))
            states[deployment.name] = replace(states[deployment.name], apart=placement)
    return (
        *_progress_actions(states, observed),
        *_validate_actions(desired, states),
        *_push_actions(served, desired.services, observed),
        *_dedicated_replica_actions(
            dedicated, observed.own, {each.model: each.needs for each in reversed(by_name)}
        ),
        *map(StartActor, sorted(desired.actors - observed.actors)),
        *map(StopActor, sorted(observed.actors - desired.actors | observed.crowded)),
    )


def _progress_actions(
    states: Mapping[str, RolloutProgress], observed: Observed
) -> Iterator[Action]:
    for name, progress in states.items():
        before = observed.progress.get(name, RolloutProgress())
        if before != progress:
            yield Remember(name, progress, before)


def _validate_actions(desired: Desired, states: Mapping[str, RolloutProgress]) -> Iterator[Action]:
    for deployment in desired.deployments:
        progress = states[deployment.name]
        is_waiting = progress.phase == VALIDATING and progress.verdict is None
        if is_waiting and progress.target is not None:
            yield Validate(deployment.name, deployment.family, progress.target)


def _push_actions(
    models: tuple[Served, ...], services: str, observed: Observed
) -> Iterator[Action]:
    is_pushed = (observed.pushed, observed.pushed_services) == (models, services)
    replicas = observed.replicas or ()
    if not is_pushed or any(
        _is_out_of_sync(models, each, observed.generation) for each in replicas
    ):
        yield Push(models, services)


def _dedicated_replica_actions(
    desired: frozenset[str], present: Mapping[str, Own] | None, needs: Mapping[str, Needs]
) -> Iterator[Action]:
    if present is None:
        return
    for model in sorted(desired | present.keys()):
        needed, replicas = needs.get(model, NO_RESOURCES), present.get(model)
        stage = next_stage(model in desired, replicas, needed)
        if stage is not None:
            # Running replicas keep their current resources until they stop.
            yield MoveOwn(model, stage, needed if replicas is None else replicas.needs)


def _models(desired: Desired, states: Mapping[str, RolloutProgress]) -> tuple[Served, ...]:
    chosen: dict[str, tuple[Served, ...]] = {}
    for deployment in sorted(desired.deployments, key=lambda each: each.name, reverse=True):
        experiment = desired.arms.get(deployment.model)
        if served := _served_versions(deployment, states[deployment.name], experiment):
            chosen[deployment.model] = served
    return tuple(served for model in sorted(chosen) for served in chosen[model])


def _served_versions(
    deployment: Deployment, progress: RolloutProgress, experiment: ServedArms | None
) -> tuple[Served, ...]:
    """Returns the current version plus any rollout candidate or, failing that, experiment arms."""
    pushed, new, spec, tier = progress.pushed, progress.beside, deployment.rollout, deployment.tier
    if pushed is None:
        return ()
    current = Served(deployment.model, pushed.version, pushed.digest, tier)
    stage = None if new is None else stage_at(spec, progress.stage)
    if new is None or spec is None or stage is None:
        if experiment is None:
            return (current,)
        split = replace(experiment.split, late_us=deployment.late_us)
        arms = (
            Served(name, v.version, v.digest, tier, label) for name, label, v in experiment.arms
        )
        return replace(current, split=split), *arms
    name = serving_name(deployment.model, stage.arm)
    candidate = Served(name, new.version, new.digest, tier, stage.arm)
    if progress.phase == STAGING:
        return current, candidate
    salt = f"{deployment.name}:{new.version}"
    split = split_of(spec, stage, deployment.model, salt, deployment.late_us)
    return replace(current, split=split), candidate


def _is_out_of_sync(models: Sequence[Served], replica: Replica, generation: int) -> bool:
    """Returns whether a replica's state differs from the last push or predates it.

    A model that it rejected with a reason does not count: pushing again would not help.
    """
    if set(replica) != {served.model for served in models}:
        return True
    slots = ((served, replica[served.model]) for served in models)
    return any(
        slot.generation < generation
        or (not slot.reason and (slot.version, slot.digest) != (served.version, served.digest))
        for served, slot in slots
    )
