"""Computes the actions that turn the observed state into the desired one: a pure function."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from tondo.app.catalog.deployment_status import STAGING, VALIDATING, Candidate, Progress, Replica
from tondo.app.deployments.policy.dedicated_replicas import Stage, next_stage, served_by
from tondo.app.deployments.policy.rollout import split_of, stage_at
from tondo.app.deployments.policy.state_machine import Deployment, advance, outage_of
from tondo.app.experiments.policy.arms import ServedArms
from tondo.serving.arms.split import CURRENT, Split, served_as
from tondo.serving.capacity.dedicated_replicas import NOTHING, Needs, Own


@dataclass(frozen=True, slots=True)
class Served:
    """One model as the replicas should serve it; ``tier`` 1 is the most important.

    An arm of a model is served under a name of its own. The model has the ``split`` that divides
    its requests.
    """

    model: str
    version: int
    digest: str
    tier: int = 3
    arm: str = CURRENT
    split: Split | None = None


@dataclass(frozen=True, slots=True)
class Desired:
    """The desired state: deployments, the digest of the feature services, and named actors.

    ``own`` has the models that should have dedicated replicas, ``arms`` what experiments serve, by
    model.
    """

    deployments: tuple[Deployment, ...] = ()
    services: str = ""
    actors: frozenset[str] = frozenset()
    own: frozenset[str] = frozenset()
    arms: Mapping[str, ServedArms] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Observed:
    """The observed state. ``targets`` holds a candidate per deployment, or why there is none.

    ``pushed`` and ``pushed_services`` were pushed to the replicas last, as state ``generation``.
    ``replicas`` is None while Serve does not answer. ``actors`` are the platform's live actors, and
    ``crowded`` those of them that belong on another node. ``own`` are the dedicated replicas, None
    if they are not known.
    """

    progress: Mapping[str, Progress] = field(default_factory=dict)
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
    """Start a named actor, unless it runs."""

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
    """Store the progress of a deployment, unless it is no longer ``before``."""

    deployment: str
    progress: Progress
    before: Progress


Action = Validate | Push | StartActor | StopActor | MoveOwn | Remember


def reconcile(
    desired: Desired, observed: Observed, now: int, *, staging_timeout: int = 60_000_000
) -> tuple[Action, ...]:
    """The next actions towards the desired state; none when it is reached.

    An action may be lost or done twice: the next call returns it again, or finds it done.
    """
    by_name = sorted(desired.deployments, key=lambda each: each.name)
    owners = {each.model: each.name for each in reversed(by_name)}  # of several, the first by name
    states: dict[str, Progress] = {}
    for deployment in desired.deployments:
        target = observed.targets.get(deployment.name, f"{deployment.family} has no version yet")
        owner = owners[deployment.model]
        if owner != deployment.name:
            target = f"deployment {owner} already serves as {deployment.model}"
        before = observed.progress.get(deployment.name, Progress())
        after = advance(deployment, before, target, observed.replicas, now, staging_timeout)
        outage = outage_of(deployment.model, after, observed.replicas)
        states[deployment.name] = after if outage == after.outage else replace(after, outage=outage)
        if owner != deployment.name:
            hint = f"Give it another model name, or run: tondo delete Deployment/{deployment.name}"
            states[deployment.name] = replace(states[deployment.name], hint=hint)
    served = _models(desired, states)
    own = desired.own & {each.model for each in served}
    if observed.own is not None:
        for deployment in desired.deployments:
            where = served_by(deployment.model in own, observed.own.get(deployment.model))
            states[deployment.name] = replace(states[deployment.name], apart=where)
    return (
        *_remember(states, observed),
        *_validate(desired, states),
        *_push(served, desired.services, observed),
        *_own(own, observed.own, {each.model: each.needs for each in reversed(by_name)}),
        *map(StartActor, sorted(desired.actors - observed.actors)),
        *map(StopActor, sorted(observed.actors - desired.actors | observed.crowded)),
    )


def _remember(states: Mapping[str, Progress], observed: Observed) -> Iterator[Action]:
    for name, progress in states.items():
        before = observed.progress.get(name, Progress())
        if before != progress:
            yield Remember(name, progress, before)


def _validate(desired: Desired, states: Mapping[str, Progress]) -> Iterator[Action]:
    for deployment in desired.deployments:
        progress = states[deployment.name]
        is_waiting = progress.phase == VALIDATING and progress.verdict is None
        if is_waiting and progress.target is not None:
            yield Validate(deployment.name, deployment.family, progress.target)


def _push(models: tuple[Served, ...], services: str, observed: Observed) -> Iterator[Action]:
    is_pushed = (observed.pushed, observed.pushed_services) == (models, services)
    replicas = observed.replicas or ()
    if not is_pushed or any(_differs(models, each, observed.generation) for each in replicas):
        yield Push(models, services)


def _own(
    wanted: frozenset[str], present: Mapping[str, Own] | None, needs: Mapping[str, Needs]
) -> Iterator[Action]:
    if present is None:
        return
    for model in sorted(wanted | present.keys()):
        needed, own = needs.get(model, NOTHING), present.get(model)
        stage = next_stage(model in wanted, own, needed)
        if stage is not None:
            # Those that are there keep what they have until they end.
            yield MoveOwn(model, stage, needed if own is None else own.needs)


def _models(desired: Desired, states: Mapping[str, Progress]) -> tuple[Served, ...]:
    chosen: dict[str, tuple[Served, ...]] = {}
    for deployment in sorted(desired.deployments, key=lambda each: each.name, reverse=True):
        experiment = desired.arms.get(deployment.model)
        if served := _served(deployment, states[deployment.name], experiment):
            chosen[deployment.model] = served
    return tuple(served for model in sorted(chosen) for served in chosen[model])


def _served(
    deployment: Deployment, progress: Progress, experiment: ServedArms | None
) -> tuple[Served, ...]:
    """The current version, and those beside it: of a rollout, else of an experiment."""
    now, new, spec, tier = progress.pushed, progress.beside, deployment.rollout, deployment.tier
    if now is None:
        return ()
    current = Served(deployment.model, now.version, now.digest, tier)
    stage = None if new is None else stage_at(spec, progress.stage)
    if new is None or spec is None or stage is None:
        if experiment is None:
            return (current,)
        split = replace(experiment.split, late_us=deployment.late_us)
        arms = (
            Served(name, v.version, v.digest, tier, label) for name, label, v in experiment.arms
        )
        return replace(current, split=split), *arms
    name = served_as(deployment.model, stage.arm)
    beside = Served(name, new.version, new.digest, tier, stage.arm)
    if progress.phase == STAGING:
        return current, beside
    salt = f"{deployment.name}:{new.version}"
    split = split_of(spec, stage, deployment.model, salt, deployment.late_us)
    return replace(current, split=split), beside


def _differs(models: Sequence[Served], replica: Replica, generation: int) -> bool:
    """Whether a replica holds another state than the one that was pushed, or an older one.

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
