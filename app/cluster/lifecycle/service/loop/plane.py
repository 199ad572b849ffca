"""The control plane, which reconciles the cluster with the catalog."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from operator import is_not
from pathlib import Path
from typing import Any

from tondo.app.catalog.applied_library import AppliedLibrary, SchemaReader
from tondo.app.catalog.chains import chain_policies
from tondo.app.catalog.clearance import Gatekeeper
from tondo.app.catalog.data_rights import READ_KINDS, readable_subjects
from tondo.app.catalog.deployment_status import (
    PENDING,
    VALIDATING,
    ValidationVerdict,
    VersionCandidate,
    progress_from_status,
    status_from_progress,
)
from tondo.app.catalog.resources import DEFINITIONS, StoredResource
from tondo.app.catalog.served_models import project_specs, served_models, serving_policies
from tondo.app.catalog.specs import DeploymentSpec, ProjectSpec
from tondo.app.catalog.store import Catalog
from tondo.app.catalog.version_checks import record_tensor_use
from tondo.app.cluster.lifecycle.policy.reconcile import (
    DesiredCluster,
    MoveOwn,
    ObservedCluster,
    Push,
    ReconcileAction,
    Remember,
    ServedModelVersion,
    StartActor,
    StopActor,
    Validate,
    reconcile,
)
from tondo.app.cluster.lifecycle.service.loop.experiments import ExperimentReconciler
from tondo.app.cluster.lifecycle.service.loop.service_plans import (
    ServicePlans,
    resolve_plans,
    services_digest,
)
from tondo.app.cluster.lifecycle.service.loop.world import (
    CandidateValidator,
    ClusterRuntime,
    DedicatedReplicaManager,
    MemoryDedicatedReplicas,
)
from tondo.app.control.service import ControlService
from tondo.app.errors import Conflict, NotFound, TondoError, Unavailable
from tondo.app.installation.actor_names import (
    EVENT_WRITER_NAME,
    PREDICTION_WRITER_NAME,
    cache_actor_names,
    stream_actor_names,
)
from tondo.app.installation.table_size import TableSize
from tondo.app.models.runs import BackgroundChecks, RunRequest
from tondo.app.monitoring.slo import ROLLOUT_FREEZE_TIERS
from tondo.app.serving.deployments import (
    Deployment,
    IdleTracker,
    LoadTracker,
    has_gpu_replica,
    limit_forwarding,
)
from tondo.app.serving.llm import AdapterServices
from tondo.features.definitions.library import Library
from tondo.features.durations import MILLISECOND
from tondo.features.system.clock import Clock
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import (
    DesiredModel,
    DesiredState,
    estimated_bytes,
    load_state,
    save_state,
)
from tondo.training.artifacts import ArtifactStore
from tondo.training.gallery import Gallery, SqlGallery, check_not_pruned, having

_MAX_ROUNDS = 12
_log = logging.getLogger("tondo.control")


ChoreRunner = Callable[[], Mapping[str, int]]
"""A callback that runs the periodic background tasks and returns a count for each."""
ConsistencyGate = Callable[[str, int], ValidationVerdict]
"""The consistency gate. Takes a feature service and the maximum age of its last check in µs."""
BudgetCheck = Callable[[str, float], bool]
"""Checks whether a model's error budget is exhausted, given its availability SLO."""


@dataclass
class ControlPlane:
    """The control actor's logic. Every method is safe to interrupt and retry.

    ``state_file`` holds the last pushed state, for new replicas and restarts. ``caches`` is the
    number of feature cache actors. If ``fetched`` is set, replicas download packages by digest
    instead of reading a shared path. ``report`` is called after each step with its error, or None.
    ``check_gpu`` refuses versions that cannot use a GPU. Dedicated replicas need ``has_proxy``.
    ``require_primary`` raises while this region may not write; ``report_fenced`` gets its error.
    ``after_change`` runs before a command that changed the catalog returns. ``start_run``
    submits the job that checks a version.
    """

    catalog: Catalog
    gallery: SqlGallery | Gallery
    artifacts: ArtifactStore
    world: ClusterRuntime
    validate: CandidateValidator
    _: KW_ONLY
    fetched: bool = False
    clock: Clock
    state_file: Path
    read_schemas: SchemaReader = lambda sources: {}
    sizes: Callable[[], Mapping[str, TableSize]] = dict
    staging_timeout_us: int = 60_000_000
    chores: ChoreRunner = dict
    caches: int = 0
    gate: ConsistencyGate = lambda service, within: ValidationVerdict()
    spent: BudgetCheck = lambda model, availability: False
    own: DedicatedReplicaManager = field(default_factory=MemoryDedicatedReplicas)
    has_proxy: bool = True
    check_gpu: CandidateValidator = lambda family, candidate: ValidationVerdict()
    report: Callable[[Exception | None], None] = lambda error: None
    require_primary: Callable[[], None] = lambda: None
    report_fenced: Callable[[TondoError], None] = lambda error: None
    after_change: Callable[[], None] = lambda: None
    start_run: Callable[[RunRequest], None] = lambda request: None

    def __post_init__(self) -> None:
        self._service = ControlService(self.catalog, self.gallery, self.sizes)
        self._adapter_services = AdapterServices(self.catalog, self.gallery, self.artifacts)
        keeper = Gatekeeper(self.catalog, self.gallery, self.artifacts, self.clock)
        self._checks = BackgroundChecks(keeper, self.start_run)
        self._load_tracker = LoadTracker()
        self._idle_tracker = IdleTracker()
        self._gpu_models: set[str] = set()
        self._has_seen_replicas = False
        self._experiments = ExperimentReconciler(
            self.catalog, self.gallery, self.world, self._validate_version, self.clock
        )
        self._resolved: tuple[Sequence[object], ServicePlans] = (), ()

    def ask(self, command: str, arguments: Mapping[str, Any]) -> Any:
        """Runs a control service command and returns its result."""
        self.require_primary()
        position = self.catalog.position()
        result = self._service.ask(command, arguments)
        if self.catalog.position() != position:
            try:
                self.after_change()
            except Exception as error:  # the change is stored, and the next step tries again
                _log.warning("cannot publish a change at once: %s", error)
        return result

    def close(self) -> None:
        """Closes the catalog and model registry, releasing their writer locks."""
        self.catalog.close()
        if isinstance(self.gallery, SqlGallery):
            self.gallery.close()

    def step(self) -> Mapping[str, int]:
        """Reconciles until no actions remain; returns the number of actions by type.

        If an action fails, the remaining actions and background tasks still run, and the first
        failure is raised at the end.
        """
        self._stand_down_unless_primary()
        counts: Counter[str] = Counter()
        try:
            self._load_tracker.sample_load(self.own.work, self.clock.now())
            for _ in range(_MAX_ROUNDS):
                actions = self._plan_actions()
                failures = self._execute_all(actions, counts)
                # Harmful experiments must be stopped even if an action failed.
                has_changed = self._experiments.step()
                if failures:
                    raise failures[0]
                if not actions and not has_changed:
                    break
        except Exception as error:
            self.report(error)
            raise
        else:
            self.report(None)
        finally:
            counts.update(self.chores())
        return counts

    def _stand_down_unless_primary(self) -> None:
        """Stops the actors, which write events and logs. Later steps start them again."""
        try:
            self.require_primary()
        except TondoError as error:
            try:
                self.report_fenced(error)
            finally:
                for name in self.world.actors():
                    self.world.stop(name)
            raise

    def _execute_all(
        self, actions: Sequence[ReconcileAction], counts: Counter[str]
    ) -> list[Exception]:
        """Runs all actions and returns the failures.

        Progress updates run first, in one transaction, because restarting all replicas can update
        thousands of deployments.
        """
        updates = [action for action in actions if isinstance(action, Remember)]
        other_actions = (action for action in actions if not isinstance(action, Remember))
        with self.catalog.transaction():
            failures = self._execute_each(updates, counts)
        return failures + self._execute_each(other_actions, counts)

    def _execute_each(
        self, actions: Iterable[ReconcileAction], counts: Counter[str]
    ) -> list[Exception]:
        failures: list[Exception] = []
        for action in actions:
            try:
                self._execute(action)
                counts[type(action).__name__] += 1
            except Exception as error:
                counts["Failure"] += 1
                failures.append(error)
        return failures

    def _plan_actions(self) -> tuple[ReconcileAction, ...]:
        stored_deployments = self.catalog.list("Deployment")
        library, services = self._definitions()
        self.world.refresh_streams(library.sources())
        projects = project_specs(s.resource for s in self.catalog.list("Project"))
        deployments = tuple(
            _parse_deployment(resource, projects, self.spent) for resource in stored_deployments
        )
        observed_cluster = self._observe(stored_deployments, deployments)
        self._gpu_models = {
            d.model for d in deployments if has_gpu_replica(d, observed_cluster.own)
        }
        desired_cluster = DesiredCluster(
            deployments,
            services=services_digest(
                services, self._serving_policies(observed_cluster.pushed), self._projects()
            ),
            actors=desired_actors(library, self.caches, self.world.remote_nodes()),
            # If two deployments serve one model, the first by name wins.
            own=self._load_tracker.dedicated_models(
                {d.model: d.replicas for d in deployments[::-1]}, observed_cluster.own
            ),
            arms=self._experiments.running_arms(),
            idle=self._idle_tracker.idle_models(
                {d.model: d.limits for d in deployments[::-1]},
                observed_cluster.own,
                self.own.idle_times,
                self.clock.now(),
            ),
        )
        timeout_us = self.staging_timeout_us
        return reconcile(
            desired_cluster, observed_cluster, self.clock.now(), staging_timeout=timeout_us
        )

    def _observe(
        self, stored_deployments: Sequence[StoredResource], deployments: Sequence[Deployment]
    ) -> ObservedCluster:
        previous_state = load_state(self.state_file) or DesiredState(generation=0)
        splits = {split.model: split for split in previous_state.splits}
        replicas = self.world.replicas()
        self._has_seen_replicas |= bool(replicas)
        uses = ((n, r.tensor_use) for each in replicas or () for n, r in each.items())
        record_tensor_use(self.catalog, (use for use in uses if use[1]), self.clock.now())
        return ObservedCluster(
            progress={s.resource.name: progress_from_status(s.status) for s in stored_deployments},
            targets={
                deployment.name: self._resolve_target(deployment) for deployment in deployments
            },
            pushed=tuple(
                ServedModelVersion(
                    model.name,
                    model.version,
                    model.digest,
                    model.tier,
                    model.arm,
                    splits.get(model.name),
                )
                for model in previous_state.models
            ),
            pushed_services=services_digest(
                previous_state.services, previous_state.policies, previous_state.projects
            ),
            generation=previous_state.generation,
            replicas=replicas,
            actors=self.world.actors(),
            crowded=self.world.actors_to_relocate(),
            own=self.own.list_replicas() if self.has_proxy else None,
            has_proxy=self.has_proxy,
        )

    def _resolve_target(self, deployment: Deployment) -> VersionCandidate | str:
        try:
            version = self.gallery.get(deployment.family, deployment.reference)
            check_not_pruned(version)
        except (Conflict, NotFound) as error:
            return error.what
        return VersionCandidate(version.version, version.package(deployment.part))

    def _definitions(self) -> tuple[Library, ServicePlans]:
        """Returns the feature library and service plans, resolved again only after a change."""
        library = AppliedLibrary(self.catalog, self.read_schemas)
        # A table that gives a source its columns changes the definitions, but not the resources.
        inputs = [self.catalog.resources(*DEFINITIONS), *library.definitions()]
        known_inputs, plans = self._resolved
        if len(inputs) != len(known_inputs) or any(map(is_not, inputs, known_inputs)):
            self._resolved = inputs, (plans := tuple(resolve_plans(library)))
        return library, (*plans, *self._adapter_services())

    def _execute(self, action: ReconcileAction) -> None:
        if isinstance(action, Remember):
            self._save_progress(action)
        elif isinstance(action, Validate):
            self._validate_candidate(action)
        elif isinstance(action, Push):
            self._push(action)
        elif isinstance(action, StartActor):
            self.world.start(action.name)
        elif isinstance(action, StopActor):
            self.world.stop(action.name)
        elif isinstance(action, MoveOwn):
            self.own.move(action.model, action.to, action.needs, action.limits)

    def _save_progress(self, action: Remember) -> None:
        old_status = self.catalog.get("Deployment", action.deployment).status
        if progress_from_status(old_status) != action.before:
            return  # changed concurrently by a user; the next round picks that up
        status = status_from_progress(action.progress, self.clock.now(), old_status)
        self.catalog.set_status("Deployment", action.deployment, status, expect=old_status)
        if old_status.phase != status.phase:
            fields = {"deployment": action.deployment, "phase": status.phase}
            _log.info("%s", action.progress.message, extra=fields)

    def _validate_candidate(self, action: Validate) -> None:
        name, candidate = action.deployment, action.candidate
        deployment = self.catalog.get("Deployment", name)
        verdict = self._check_promotion(deployment, candidate)
        if not verdict.refused:
            verdict = self._validate_version(deployment, candidate)
        progress = progress_from_status(self.catalog.get("Deployment", name).status)
        is_waiting = progress.phase == VALIDATING and progress.verdict is None
        if progress.target == candidate and is_waiting:  # not superseded or aborted
            self._save_progress(Remember(name, replace(progress, verdict=verdict), progress))

    def _validate_version(
        self, deployment: StoredResource, candidate: VersionCandidate
    ) -> ValidationVerdict:
        """Checks that a version can be served. An experiment needs no more, so it may be held."""
        spec = DeploymentSpec.model_validate(deployment.resource.spec)
        progress = progress_from_status(deployment.status)
        # A skew in the current version is a reason for a rollback, not against it.
        verdict = self._check_consistency(spec, None if progress.is_rollback else progress.serving)
        if not verdict.refused:
            verdict = self.validate(spec.family, candidate)
        if spec.gpus and not verdict.refused:
            gpu_verdict = self.check_gpu(spec.family, candidate)
            if gpu_verdict.refused:
                return gpu_verdict
        if verdict.answers and spec.fallback.constant is not None:
            message = f"the model predicts {verdict.answers}, but its fallback is a constant"
            return ValidationVerdict(
                message, "Use a fallback model with the same output type.", again=True
            )
        return verdict

    def _check_promotion(
        self, deployment: StoredResource, candidate: VersionCandidate
    ) -> ValidationVerdict:
        """Checks a version against the one that the deployment serves."""
        resource, progress = deployment.resource, progress_from_status(deployment.status)
        if progress.is_rollback:
            return ValidationVerdict()
        clearance = self._checks.for_resource(resource, candidate.version, progress.serving)
        if clearance.state == "passed":
            return ValidationVerdict()
        if clearance.state != "held":
            hint = f"Run: tondo runs follow {clearance.run}"
            return ValidationVerdict(clearance.why, hint, again=True, pending=True)
        command = f"tondo rollout promote {resource.name} --force --reason accepted"
        hint = f"To deploy it anyway, run: {command}"
        return ValidationVerdict(f"held by its gates: {clearance.why}", hint)

    def _check_consistency(
        self, spec: DeploymentSpec, current_version: VersionCandidate | None
    ) -> ValidationVerdict:
        """Runs the consistency gate on the feature services used by the current version.

        The gate is skipped if the deployment is not serving a version yet.
        """
        max_age = spec.checked_within
        if max_age is None or current_version is None:
            return ValidationVerdict()
        digest = current_version.digest.partition("/")[0]
        services = {version.service for version in self.gallery.search(having("digest", digest))}
        verdicts = (self.gate(service, max_age) for service in sorted(services))
        return next((verdict for verdict in verdicts if verdict.refused), ValidationVerdict())

    def _push(self, action: Push) -> None:
        previous_state = load_state(self.state_file) or DesiredState(generation=0)
        _, services = self._definitions()
        # Replicas find a package at its path, or fetch it by its digest.
        models_by_digest = {
            model.digest: model
            for model in previous_state.models
            if (not model.path if self.fetched else model.path and Path(model.path).exists())
        }
        models = tuple(
            self._build_desired_model(served_model, models_by_digest.get(served_model.digest))
            for served_model in action.models
        )
        splits = tuple(
            served_model.split for served_model in action.models if served_model.split is not None
        )
        digest = services_digest(
            previous_state.services, previous_state.policies, previous_state.projects
        )
        is_unchanged = (previous_state.models, previous_state.splits, digest) == (
            models,
            splits,
            action.services,
        )
        generation, policies = previous_state.generation + 1, self._serving_policies(action.models)
        new_state = DesiredState(models, services, generation, policies, splits, self._projects())
        state = previous_state if is_unchanged else new_state
        # Saved before the push, so that a replica that starts now reads the new state.
        save_state(self.state_file, state)
        try:
            self.world.push(state)
        except Unavailable as error:
            # At startup, this loop runs before there are any replicas.
            log = _log.warning if self._has_seen_replicas else _log.info
            log("cannot push the desired state to the replicas: %s", error.what)

    def _memory_bytes(self, digest: str) -> int:
        """Returns a package's memory use in bytes, or 0 if the replicas must estimate it."""
        root_digest = digest.partition("/")[0]
        versions = self.gallery.search(having("digest", root_digest))
        resident_bytes = max((int(v.profile.get("resident_bytes", 0)) for v in versions), default=0)
        if resident_bytes or not self.fetched:
            return resident_bytes
        return estimated_bytes(self.artifacts.size(root_digest))

    def _projects(self) -> Mapping[str, str]:
        projects = dict(self.catalog.reuse(READ_KINDS, _read_subjects))
        for subject in (f"features/{plan['name']}" for plan in self._adapter_services()):
            if owner := projects.get(subject.partition("@")[0]):
                projects[subject] = owner
        return projects

    def _serving_policies(self, models: Iterable[ServedModelVersion]) -> tuple[ServingPolicy, ...]:
        kinds = ("Chain", "Deployment", "Project")
        stored_resources = [each for kind in kinds for each in self.catalog.list(kind)]
        resources = [each.resource for each in stored_resources]
        stalled_models = served_models(
            each.resource for each in stored_resources if _is_stalled(each)
        )
        pending_models = stalled_models.keys() - {each.model for each in models}
        policies = limit_forwarding(
            serving_policies(resources, pending_models), self._gpu_models, can_wake=self.has_proxy
        )
        return (*policies, *chain_policies(resources))

    def _build_desired_model(
        self, served_model: ServedModelVersion, old_model: DesiredModel | None
    ) -> DesiredModel:
        """Builds a model's desired state, reusing the package path and size from ``old_model``."""
        digest, path = served_model.digest, old_model.path if old_model else ""
        if old_model is None and not self.fetched:
            path = str(self.artifacts.path(digest))
        return DesiredModel(
            served_model.model,
            served_model.version,
            path,
            digest,
            served_model.arm,
            bytes=old_model.bytes if old_model else self._memory_bytes(digest),
            tier=served_model.tier,
        )


def _is_stalled(stored_resource: StoredResource) -> bool:
    """Returns whether a deployment has no version, or its version did not pass validation.

    A deployment that is still validating is not stalled, since it is about to be pushed.
    """
    status = stored_resource.status
    return status.phase == PENDING or bool((status.detail.get("verdict") or {}).get("refused"))


def _parse_deployment(
    stored_resource: StoredResource,
    projects: Mapping[str, ProjectSpec],
    is_budget_spent: BudgetCheck,
) -> Deployment:
    spec = DeploymentSpec.model_validate(stored_resource.resource.spec)
    project = projects[stored_resource.resource.project]
    is_waiting = spec.rollout is not None and stored_resource.status.phase == VALIDATING
    may_freeze = is_waiting and project.tier in ROLLOUT_FREEZE_TIERS
    return Deployment(
        stored_resource.resource.name,
        spec.served_name,
        spec.family,
        spec.reference,
        stored_resource.generation,
        project.tier,
        spec.part,
        spec.rollout,
        replicas=spec.replicas,
        needs=spec.replica_resources,
        limits=spec.replica_limits,
        needs_gpu=spec.needs_gpu,
        late_us=int(project.slo.p99_ms * MILLISECOND),
        frozen=may_freeze and is_budget_spent(spec.served_name, project.slo.availability),
    )


def desired_actors(
    library: Library, cache_count: int, remote_nodes: Collection[str] = ()
) -> frozenset[str]:
    """Returns the names of the prediction log, cache and stream actors that should run.

    Each node in ``remote_nodes`` (those without the shared home) gets its own prediction writer.
    """
    names = [name for source in library.sources() for name in stream_actor_names(source)]
    names += [EVENT_WRITER_NAME] if names else []
    log_writers = [
        PREDICTION_WRITER_NAME,
        *(f"{PREDICTION_WRITER_NAME}:{node}" for node in remote_nodes),
    ]
    return frozenset([*log_writers, *names, *cache_actor_names(cache_count)])


def _read_subjects(catalog: Catalog) -> Mapping[str, str]:
    return readable_subjects(catalog.resources(*READ_KINDS))
