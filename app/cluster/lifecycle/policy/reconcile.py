"""Pure reconciliation logic: compares desired and observed state and returns actions."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from tondo.app.catalog.deployment_status import (
    DEGRADED,
    STAGING,
    STEADY,
    VALIDATING,
    ReplicaReports,
    RolloutProgress,
    VersionCandidate,
    enter_phase,
)
from tondo.app.serving.deployments import (
    Deployment,
    ReplicaStage,
    advance,
    describe_outage,
    describe_placement,
    has_gpu_replica,
    next_stage,
    stage_at,
    traffic_split,
)
from tondo.app.serving.experiments import ServedArms
from tondo.serving.arms.split import CURRENT_ARM, Split, serving_name
from tondo.serving.capacity.dedicated_replicas import (
    DEFAULT_LIMITS,
    NO_RESOURCES,
    DedicatedAppStatus,
    ReplicaLimits,
    ReplicaResources,
)

_NO_PROXY = "dedicated replicas need HAProxy, which is available only on Linux"


@dataclass(frozen=True, slots=True)
class ServedModelVersion:
    """A model version that the replicas should serve.

    ``tier`` is its priority, with 1 the highest. Each rollout or experiment arm is served under a
    separate name, and the main model's ``split`` divides traffic among the arms.
    """

    model: str
    version: int
    digest: str
    tier: int = 3
    arm: str = CURRENT_ARM
    split: Split | None = None


@dataclass(frozen=True, slots=True)
class DesiredCluster:
    """The desired cluster state.

    Attributes:
        deployments: All deployments in the catalog.
        services: A digest of the feature services.
        actors: The names of the actors that should be running.
        own: The models that need dedicated replicas.
        arms: The arms of running experiments, keyed by model.
        idle: The models in ``own`` that are scaled to zero.
    """

    deployments: tuple[Deployment, ...] = ()
    services: str = ""
    actors: frozenset[str] = frozenset()
    own: frozenset[str] = frozenset()
    arms: Mapping[str, ServedArms] = field(default_factory=dict)
    idle: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class ObservedCluster:
    """The observed cluster state.

    Attributes:
        progress: Each deployment's stored rollout progress.
        targets: Each deployment's candidate version, or the reason it could not be resolved.
        pushed: The models in the last push to the replicas.
        pushed_services: The feature service digest in the last push.
        generation: The generation number of the last push.
        replicas: Each replica's models, or None if Serve is not responding.
        actors: The names of the running actors.
        crowded: The running actors that should move to another node.
        own: The dedicated replicas by model, or None if their state is unknown.
        has_proxy: Whether HAProxy is installed. Dedicated replicas cannot run without it.
    """

    progress: Mapping[str, RolloutProgress] = field(default_factory=dict)
    targets: Mapping[str, VersionCandidate | str] = field(default_factory=dict)
    pushed: tuple[ServedModelVersion, ...] = ()
    pushed_services: str = ""
    generation: int = 0
    replicas: Sequence[ReplicaReports] | None = None
    actors: frozenset[str] = frozenset()
    crowded: frozenset[str] = frozenset()
    own: Mapping[str, DedicatedAppStatus] | None = field(default_factory=dict)
    has_proxy: bool = True


@dataclass(frozen=True, slots=True)
class Validate:
    """An action that validates a candidate's package in a subprocess and stores the verdict."""

    deployment: str
    family: str
    candidate: VersionCandidate


@dataclass(frozen=True, slots=True)
class Push:
    """An action that sends the desired state to every replica.

    ``services`` is a digest of the feature services.
    """

    models: tuple[ServedModelVersion, ...]
    services: str


@dataclass(frozen=True, slots=True)
class StartActor:
    """An action that starts a named actor if it is not already running."""

    name: str


@dataclass(frozen=True, slots=True)
class StopActor:
    """An action that stops a named actor that is no longer needed or is on the wrong node."""

    name: str


@dataclass(frozen=True, slots=True)
class MoveOwn:
    """An action that advances a model's dedicated replicas to the next lifecycle stage."""

    model: str
    to: ReplicaStage
    needs: ReplicaResources
    limits: ReplicaLimits = DEFAULT_LIMITS


@dataclass(frozen=True, slots=True)
class Remember:
    """An action that saves a deployment's rollout progress.

    This is a compare-and-swap: nothing is written unless the stored progress equals ``before``.
    """

    deployment: str
    progress: RolloutProgress
    before: RolloutProgress


ReconcileAction = Validate | Push | StartActor | StopActor | MoveOwn | Remember


def reconcile(
    desired: DesiredCluster,
    observed: ObservedCluster,
    now: int,
    *,
    staging_timeout: int = 60_000_000,
) -> tuple[ReconcileAction, ...]:
    """Returns the next actions needed to reach the desired state, if any.

    Actions are safe to lose or repeat: the next call returns whatever is still outstanding.
    """
    deployments = sorted(desired.deployments, key=lambda entry: entry.name)
    owners = {entry.model: entry.name for entry in reversed(deployments)}  # the first by name wins
    states: dict[str, RolloutProgress] = {}
    for deployment in desired.deployments:
        target = observed.targets.get(deployment.name, f"{deployment.family} has no version yet")
        owner = owners[deployment.model]
        if owner != deployment.name:
            target = f"deployment {owner} already uses the model name {deployment.model}"
        old_progress = observed.progress.get(deployment.name, RolloutProgress())
        new_progress = advance(
            deployment, old_progress, target, observed.replicas, now, staging_timeout
        )
        if new_progress.phase == STEADY and (
            unmet := _unmet_request(deployment, desired, observed)
        ):
            problem, hint = unmet
            # From the old phase, so that a deployment that stays degraded keeps its start time.
            state = replace(new_progress, phase=old_progress.phase, since=old_progress.since)
            new_progress = enter_phase(state, DEGRADED, now, problem, hint)
        outage = describe_outage(deployment.model, new_progress, observed.replicas)
        states[deployment.name] = (
            new_progress if outage == new_progress.outage else replace(new_progress, outage=outage)
        )
        if owner != deployment.name:
            hint = f"Use a different model name, or run: tondo delete Deployment/{deployment.name}"
            states[deployment.name] = replace(states[deployment.name], hint=hint)
    served_models = _models_to_serve(desired, states)
    dedicated_models = desired.own & {entry.model for entry in served_models}
    _set_placements(states, desired, observed, dedicated_models)
    return (
        *_progress_actions(states, observed),
        *_validation_actions(desired, states),
        *_push_actions(served_models, desired.services, observed),
        *_dedicated_replica_actions(
            dedicated_models - desired.idle,
            observed.own,
            {entry.model: entry for entry in reversed(deployments)},
        ),
        *map(StartActor, sorted(desired.actors - observed.actors)),
        *map(StopActor, sorted(observed.actors - desired.actors | observed.crowded)),
    )


def _set_placements(
    states: dict[str, RolloutProgress],
    desired: DesiredCluster,
    observed: ObservedCluster,
    dedicated_models: Collection[str],
) -> None:
    """Records on which replicas each deployment runs."""
    if not observed.has_proxy:
        for deployment in desired.deployments:
            placement = (
                "" if deployment.replicas == "shared" else f"on shared replicas: {_NO_PROXY}"
            )
            states[deployment.name] = replace(states[deployment.name], apart=placement)
    elif observed.own is not None:
        for deployment in desired.deployments:
            placement = describe_placement(
                deployment.model in dedicated_models,
                observed.own.get(deployment.model),
                is_idle=deployment.model in dedicated_models and deployment.model in desired.idle,
                waits_for_gpu=deployment.needs_gpu and deployment.limits.minimum == 0,
            )
            states[deployment.name] = replace(states[deployment.name], apart=placement)


def _unmet_request(
    deployment: Deployment, desired: DesiredCluster, observed: ObservedCluster
) -> tuple[str, str] | None:
    """Returns a problem and a hint if a deployment is served without what it requested."""
    has_requests = deployment.needs != NO_RESOURCES or deployment.limits != DEFAULT_LIMITS
    if has_requests and not observed.has_proxy:
        return (
            f"the model runs on shared CPUs, without its replica limits and resources: {_NO_PROXY}",
            "Remove those fields from the deployment, or run the platform on Linux.",
        )
    app = (observed.own or {}).get(deployment.model)
    if app and app.unplaced and not app.is_asked and not deployment.needs_gpu:
        return (
            "no node has room for a dedicated replica, so the model runs on shared replicas",
            f"Add a node for {app.needs.describe() or 'it'}, or change the deployment's resources.",
        )
    is_idle = deployment.model in desired.idle
    if not deployment.needs_gpu or is_idle or has_gpu_replica(deployment, observed.own):
        return None
    scales_to_zero = deployment.limits.minimum == 0
    effect = (
        "requests wait or get the fallback" if scales_to_zero else "the model runs on shared CPUs"
    )
    return (
        f"no GPU replica is running, so {effect}",
        f"If this lasts, check that a node has room for {deployment.needs.describe()}.",
    )


def _progress_actions(
    states: Mapping[str, RolloutProgress], observed: ObservedCluster
) -> Iterator[ReconcileAction]:
    for name, progress in states.items():
        old_progress = observed.progress.get(name, RolloutProgress())
        if old_progress != progress:
            yield Remember(name, progress, old_progress)


def _validation_actions(
    desired: DesiredCluster, states: Mapping[str, RolloutProgress]
) -> Iterator[ReconcileAction]:
    for deployment in desired.deployments:
        progress = states[deployment.name]
        is_waiting = progress.phase == VALIDATING and progress.verdict is None
        if is_waiting and progress.target is not None:
            yield Validate(deployment.name, deployment.family, progress.target)


def _push_actions(
    models: tuple[ServedModelVersion, ...], services: str, observed: ObservedCluster
) -> Iterator[ReconcileAction]:
    is_pushed = (observed.pushed, observed.pushed_services) == (models, services)
    replicas = observed.replicas or ()
    if not is_pushed or any(
        _is_out_of_sync(models, replica, observed.generation) for replica in replicas
    ):
        yield Push(models, services)


def _dedicated_replica_actions(
    desired_models: frozenset[str],
    app_statuses: Mapping[str, DedicatedAppStatus] | None,
    deployments: Mapping[str, Deployment],
) -> Iterator[ReconcileAction]:
    if app_statuses is None:
        return
    for model in sorted(desired_models | app_statuses.keys()):
        deployment, replicas = deployments.get(model), app_statuses.get(model)
        resources = deployment.needs if deployment else NO_RESOURCES
        limits = deployment.limits if deployment else DEFAULT_LIMITS
        stage = next_stage(model in desired_models, replicas, resources, limits)
        if stage is None:
            continue
        if replicas is not None and (model not in desired_models or replicas.needs != resources):
            # Replicas that are about to stop keep their configuration, so that no new ones start.
            resources, limits = replicas.needs, replicas.limits
        yield MoveOwn(model, stage, resources, limits)


def _models_to_serve(
    desired: DesiredCluster, states: Mapping[str, RolloutProgress]
) -> tuple[ServedModelVersion, ...]:
    versions_by_model: dict[str, tuple[ServedModelVersion, ...]] = {}
    for deployment in sorted(desired.deployments, key=lambda entry: entry.name, reverse=True):
        experiment = desired.arms.get(deployment.model)
        if served_versions := _served_versions(deployment, states[deployment.name], experiment):
            versions_by_model[deployment.model] = served_versions
    return tuple(
        served_versions
        for model in sorted(versions_by_model)
        for served_versions in versions_by_model[model]
    )


def _served_versions(
    deployment: Deployment, progress: RolloutProgress, experiment: ServedArms | None
) -> tuple[ServedModelVersion, ...]:
    """Returns the versions to serve for a deployment.

    These are the current version plus either the rollout candidate or, if no rollout is in
    progress, the experiment arms.
    """
    current_version, new_version, spec, tier = (
        progress.primary_version,
        progress.secondary_version,
        deployment.rollout,
        deployment.tier,
    )
    if current_version is None:
        return ()
    current_model = ServedModelVersion(
        deployment.model, current_version.version, current_version.digest, tier
    )
    stage = None if new_version is None else stage_at(spec, progress.stage)
    if new_version is None or spec is None or stage is None:
        if experiment is None:
            return (current_model,)
        split = replace(experiment.split, late_us=deployment.late_us)
        arms = (
            ServedModelVersion(name, v.version, v.digest, tier, label)
            for name, label, v in experiment.arms
        )
        return replace(current_model, split=split), *arms
    name = serving_name(deployment.model, stage.arm)
    candidate = ServedModelVersion(name, new_version.version, new_version.digest, tier, stage.arm)
    if progress.phase == STAGING:
        return current_model, candidate
    salt = f"{deployment.name}:{new_version.version}"
    split = traffic_split(spec, stage, deployment.model, salt, deployment.late_us)
    return replace(current_model, split=split), candidate


def _is_out_of_sync(
    models: Sequence[ServedModelVersion], replica: ReplicaReports, generation: int
) -> bool:
    """Returns whether a replica needs the desired state pushed again.

    A version mismatch is ignored if the replica reported a load error, since another push would not
    fix it.
    """
    if set(replica) != {model.model for model in models}:
        return True
    slots = ((model, replica[model.model]) for model in models)
    return any(
        slot.generation < generation
        or (not slot.reason and (slot.version, slot.digest) != (model.version, model.digest))
        for model, slot in slots
    )
