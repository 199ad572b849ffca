"""Starts and stops experiments as their models and layers become available."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from tondo.app.catalog.deployment_status import (
    ReplicaReports,
    RolloutProgress,
    ValidationVerdict,
    VersionCandidate,
    progress_from_status,
)
from tondo.app.catalog.experiment_status import (
    REFUSED,
    RUNNING,
    STOPPED,
    WAITING,
    ExperimentState,
    current_experiment_state,
    mark_stopped,
    stored_experiment_state,
    to_experiment_status,
)
from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.served_models import deployment_of
from tondo.app.catalog.specs import ArmSpec, DeploymentSpec, ExperimentSpec, parse_version_reference
from tondo.app.catalog.store import Catalog
from tondo.app.cluster.lifecycle.service.loop.world import ClusterRuntime
from tondo.app.errors import Conflict, TondoError
from tondo.app.serving.experiments import (
    ServedArms,
    experiment_run_id,
    find_free_offset,
    guardrail_violation,
    reserved_fraction,
    served_arms,
)
from tondo.app.times import format_time
from tondo.features.durations import MINUTE
from tondo.features.system.clock import Clock
from tondo.serving.arms.evidence import Tally, merge_tallies
from tondo.training.gallery import Gallery

VersionValidator = Callable[[StoredResource, VersionCandidate], ValidationVerdict]
"""A callback that validates a model version for a deployment."""


@dataclass(frozen=True, slots=True)
class _StoredExperiment:
    """A stored experiment with its parsed spec and progress."""

    stored: StoredResource
    spec: ExperimentSpec
    course: ExperimentState

    @property
    def name(self) -> str:
        return self.stored.resource.name

    @property
    def layer(self) -> str:
        return self.spec.layer or self.name


@dataclass(frozen=True, slots=True)
class _ActiveDeployment:
    """The deployment for an experiment's model, and the version it is serving."""

    stored: StoredResource
    spec: DeploymentSpec
    progress: RolloutProgress
    serving: VersionCandidate


@dataclass(frozen=True, slots=True)
class ExperimentReconciler:
    """Reconciles all experiments. ``step`` is safe to interrupt and retry."""

    catalog: Catalog
    gallery: Gallery
    world: ClusterRuntime
    judge: VersionValidator
    clock: Clock

    def running_arms(self) -> Mapping[str, ServedArms]:
        """Returns the arms of running experiments, keyed by model."""
        running_experiments = [
            _parse_experiment(stored_resource)
            for stored_resource in self.catalog.list_by_phase("Experiment", RUNNING)
        ]
        return {
            experiment.spec.model: served_arms(experiment.name, experiment.spec, experiment.course)
            for experiment in running_experiments
            if experiment.course.phase == RUNNING
        }

    def step(self) -> bool:
        """Starts and stops the experiments that are due; returns whether anything changed.

        Running experiments take precedence over waiting ones.
        """
        now, has_changed, running_experiments = self.clock.now(), False, list[_StoredExperiment]()
        experiments = [
            _parse_experiment(stored_resource)
            for stored_resource in self.catalog.list("Experiment")
        ]
        experiments.sort(key=lambda experiment: experiment.course.phase != RUNNING)
        any_running = experiments and experiments[0].course.phase == RUNNING
        replicas = (self.world.replicas() if any_running else None) or ()
        for experiment in experiments:
            old_status, state = (
                experiment.stored.status,
                self._advance(experiment, running_experiments, replicas, now),
            )
            if state != stored_experiment_state(old_status):
                status = to_experiment_status(state, old_status, now)
                self.catalog.set_status("Experiment", experiment.name, status, expect=old_status)
                has_changed = True
            if state.phase == RUNNING:
                running_experiments.append(replace(experiment, course=state))
        return has_changed

    def _advance(
        self,
        experiment: _StoredExperiment,
        running_experiments: list[_StoredExperiment],
        replicas: Sequence[ReplicaReports],
        now: int,
    ) -> ExperimentState:
        spec, state = experiment.spec, experiment.course
        if state.phase == STOPPED:
            return state
        if spec.stop is not None and now >= spec.stop:
            return mark_stopped(state, "the scheduled end time has passed", now)
        try:
            deployment = self._find_deployment(spec.model)
            if state.phase == RUNNING:
                arm_tallies = _arm_tallies(experiment, replicas)
                reason = _superseded_reason(spec, state, deployment) or guardrail_violation(
                    experiment.name, spec, arm_tallies
                )
                if reason:
                    return mark_stopped(state, reason, now)
                return replace(state, message=_status_message(spec, state, deployment))
            offset = _allocate_offset(experiment, running_experiments, now)
            versions = tuple(self._resolve_version(arm, deployment) for arm in spec.arms)
        except TondoError as error:
            return replace(state, phase=WAITING, message=error.what, hint=error.hint)
        if versions == state.versions and (state.phase == REFUSED or now - state.ended < MINUTE):
            return state
        return self._try_start(
            replace(state, versions=versions, place=offset), spec, deployment, now
        )

    def _try_start(
        self, state: ExperimentState, spec: ExperimentSpec, deployment: _ActiveDeployment, now: int
    ) -> ExperimentState:
        """Marks the experiment as running unless one of its versions fails validation."""
        for arm, version in zip(spec.arms, state.versions, strict=True):
            if version == deployment.serving:
                continue
            verdict = self.judge(deployment.stored, version)
            if verdict.refused:
                phase = WAITING if verdict.again else REFUSED
                reason = (
                    f"version {version.version} of arm {arm.name} was refused: {verdict.refused}"
                )
                return replace(state, phase=phase, ended=now, message=reason, hint=verdict.hint)
        running_state = replace(state, phase=RUNNING, began=now, ended=0, hint="", adapted=())
        return replace(running_state, message=_status_message(spec, running_state, deployment))

    def _find_deployment(self, model: str) -> _ActiveDeployment:
        """Returns a model's deployment. Raises Conflict if it is not serving a version yet."""
        stored_resource, spec = deployment_of(model, self.catalog)
        progress = progress_from_status(stored_resource.status)
        if progress.serving is None:
            message = f"{stored_resource.resource.address} is not serving a version yet"
            raise Conflict(
                message, f"For details, run: tondo why {stored_resource.resource.address}"
            )
        return _ActiveDeployment(stored_resource, spec, progress, progress.serving)

    def _resolve_version(self, arm: ArmSpec, deployment: _ActiveDeployment) -> VersionCandidate:
        """Resolves an arm's model version.

        Raises NotFound if it does not exist, and Conflict if the deployment is switching versions.
        """
        if arm.version is None:
            target, verdict = deployment.progress.target, deployment.progress.verdict
            is_refused = verdict is not None and bool(verdict.refused)
            if target not in (None, deployment.serving) and not is_refused:
                address = deployment.stored.resource.address
                hint = f"Check its progress: tondo why {address}"
                raise Conflict(f"{address} is switching versions", hint)
            return deployment.serving
        version = self.gallery.get(deployment.spec.family, parse_version_reference(arm.version))
        return VersionCandidate(version.version, version.package(deployment.spec.part))


def _parse_experiment(stored_resource: StoredResource) -> _StoredExperiment:
    spec = ExperimentSpec.model_validate(stored_resource.resource.spec)
    return _StoredExperiment(stored_resource, spec, current_experiment_state(stored_resource))


def _superseded_reason(
    spec: ExperimentSpec, state: ExperimentState, deployment: _ActiveDeployment
) -> str:
    """Returns the experiment's stop reason if the deployed version has changed, otherwise ""."""
    for arm, version in zip(spec.arms, state.versions, strict=True):
        if arm.version is None and version != deployment.serving and not spec.shadow:
            address = deployment.stored.resource.address
            return (
                f"{address} now serves version {deployment.serving.version} "
                f"instead of version {version.version}"
            )
    return ""


def _arm_tallies(
    experiment: _StoredExperiment, replicas: Sequence[ReplicaReports]
) -> Mapping[str, Tally]:
    """Returns an experiment's request statistics per arm, merged across replicas."""
    run_id = experiment_run_id(experiment.name, experiment.course)
    reports = [
        model_report.evidence
        for replica in replicas
        if (model_report := replica.get(experiment.spec.model))
    ]
    return merge_tallies(report["arms"] for report in reports if report.get("stage") == run_id)


def _allocate_offset(
    experiment: _StoredExperiment, running_experiments: list[_StoredExperiment], now: int
) -> float:
    """Returns the experiment's offset in its layer. Raises Conflict if it cannot start yet."""
    spec = experiment.spec
    if spec.start is not None and now < spec.start:
        raise Conflict(f"scheduled to start at {format_time(spec.start)}")
    for other in running_experiments:
        if other.spec.model == spec.model:
            hint = "Wait for the running experiment to stop, or add these arms to it."
            raise Conflict(
                f"Experiment/{other.name} is already running on model {spec.model}", hint
            )
    layer_experiments = [other for other in running_experiments if other.layer == experiment.layer]
    used_ranges = [
        (o.course.place, o.course.place + reserved_fraction(o.spec)) for o in layer_experiments
    ]
    offset = find_free_offset(reserved_fraction(spec), used_ranges)
    if offset is None:
        names = ", ".join(other.name for other in layer_experiments)
        hint = "Wait for one of those experiments to stop, or give the arms less traffic."
        message = f"not enough unallocated traffic in layer {experiment.layer} (in use by {names})"
        raise Conflict(message, hint)
    return offset


def _status_message(
    spec: ExperimentSpec, state: ExperimentState, deployment: _ActiveDeployment
) -> str:
    """Returns the status message for a running experiment."""
    if deployment.progress.stage >= 0:
        return f"paused while {deployment.stored.resource.address} rolls out another version"
    if spec.shadow:
        return f"version {state.versions[1].version} is scoring requests in shadow mode"
    arms = zip(spec.arms, state.versions, state.split_history(spec)[-1][1], strict=True)
    return ", ".join(
        f"{a.name}: version {v.version} for {fraction:.3g} of all units" for a, v, fraction in arms
    )
