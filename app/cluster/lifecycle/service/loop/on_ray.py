"""The control plane on Ray: starts, stops and inspects replicas, named actors and jobs."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import ray
from ray import serve
from ray.exceptions import RayActorError

from tondo.actors.control.loop import ACTOR_NAME as CONTROL
from tondo.actors.online.event_writer import retire_event_writer, start_event_writer
from tondo.actors.online.feature_cache import start_feature_cache
from tondo.actors.online.prediction_writer import start_prediction_writer
from tondo.app.catalog.deployment_status import ReplicaModelReport, ReplicaReports
from tondo.app.catalog.store import Catalog
from tondo.app.catalog.version_checks import record_tensor_use
from tondo.app.cluster.backup import (
    StandbyReplicator,
    is_standby_enabled,
    open_primary_platform,
)
from tondo.app.cluster.lifecycle.service.actor_factories import build_cache, open_predictions
from tondo.app.cluster.lifecycle.service.loop.erasures import ErasureScheduler
from tondo.app.cluster.lifecycle.service.loop.plane import ControlPlane
from tondo.app.cluster.lifecycle.service.loop.takeover_watch import (
    refuse_if_replaced,
    watch_for_successor,
)
from tondo.app.cluster.lifecycle.service.replica import build_replica
from tondo.app.data.derived import source_project
from tondo.app.data.features import ExternalCatalogSync, is_snapshot_due, prediction_writers
from tondo.app.data.streams import (
    EventWriter,
    StreamWorkers,
    eligible_nodes,
    release_partitions,
    running_workers,
)
from tondo.app.errors import Unavailable
from tondo.app.installation.actor_names import (
    CACHE_ACTOR_PREFIX,
    EVENT_WRITER_NAME,
    PREDICTION_WRITER_NAME,
    STREAM_ACTOR_PREFIX,
)
from tondo.app.installation.cluster import NAMESPACE, Cluster, actor_names, haproxy_binary
from tondo.app.installation.compose import Platform
from tondo.app.installation.entry_point import BACKGROUND_FLAG
from tondo.app.installation.follower_registry import FollowerRegistry
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.outcomes import JobOutcome, get_job_outcome
from tondo.app.installation.jobs.ray_jobs import (
    CHORE_KINDS,
    submit,
    try_delete_job,
    unfinished_jobs,
)
from tondo.app.installation.jobs.work import OperationStore
from tondo.app.installation.log_files import remove_old_logs
from tondo.app.installation.other_nodes import (
    HomePublisher,
    nodes_without_home,
    run_periodically,
    withdraw_cluster,
)
from tondo.app.installation.settings import Settings
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.automation import (
    DERIVED_TABLES,
    STEPS,
    AdaptationScheduler,
    AuditedRegistry,
    BackgroundJobs,
    Backlogs,
    ExternalChanges,
    FreshnessWatch,
    MonitorScheduler,
    PeriodicTasks,
    PredictionScheduler,
    RaySteps,
    RefreshScheduler,
    RepairScheduler,
    RolloutCheckScheduler,
    TrainingRetries,
    TrainingScheduler,
    check_for_stuck_jobs,
    close_lost_runs,
    create_rule_engine,
)
from tondo.app.models.batch import find_late_inputs
from tondo.app.models.runs import check_project_quota, start, submit_unless_active
from tondo.app.monitoring.alerts import Alerting, OutageDetector
from tondo.app.monitoring.quality import PeriodicChecks, collect_input_histograms, consistency_gate
from tondo.app.monitoring.slo import (
    SLO_WINDOW,
    ProxySync,
    SloLedger,
    is_budget_exhausted,
    publish_saved_state,
    uses_proxy_counts,
)
from tondo.app.projects.apply import is_online_for_model
from tondo.app.serving.deployments import (
    LoadSample,
    PackageValidator,
    ReplicaStage,
    describe_input_drift,
    limit_forwarding,
)
from tondo.app.serving.llm import (
    ReadersPublisher,
    forget_deployments,
    host_language_models,
    spread_gateway,
)
from tondo.features.definitions.sources import Source
from tondo.features.durations import HOUR, MINUTE, SECOND
from tondo.features.errors import DamagedData
from tondo.features.system.clock import Clock
from tondo.features.system.ray_internals.serve import delete_application
from tondo.serving import on_ray as predictors
from tondo.serving.capacity.dedicated_replicas import (
    DEFAULT_LIMITS,
    NO_RESOURCES,
    DedicatedAppStatus,
    ReplicaGroup,
    ReplicaLimits,
    ReplicaResources,
)
from tondo.serving.capacity.node_pools import POOL_LABEL, RESERVED_POOL, RESERVED_TIER
from tondo.serving.front_door.on_ray import publish_deployed
from tondo.serving.front_door.request_counts import latency_slos
from tondo.serving.models.desired import DesiredState, load_state, save_state
from tondo.training.package.candidates.stored import usable_header

_log = logging.getLogger("tondo.control")
_STATUS_TIMEOUT_S = 5.0
_FLUSH_TIMEOUT_S = 15.0
_STANDBY_INTERVAL_S = _PUBLISH_INTERVAL_S = 60.0
_PROXY_POLL_INTERVAL_S = 3.0
_CHORE_INTERVAL = 20 * SECOND


def build_plane(home: str) -> ControlPlane:
    """Builds the control plane for the installation at ``home``. Runs in the control actor."""
    platform = open_primary_platform(home)
    settings = platform.settings.control
    if has_standby := is_standby_enabled(platform.settings):
        refuse_if_replaced(platform.settings)
    catalog = platform.catalog_writer("the control actor")
    registry = platform.gallery_writer("the control actor")
    if has_standby:  # and no other machine can have the home now
        run_periodically(StandbyReplicator(platform).update, _STANDBY_INTERVAL_S)
        watch_for_successor(platform)
    tables = ExternalCatalogSync(platform) if platform.settings.lake.catalog else None
    if tables is not None:
        run_periodically(tables.update, _PUBLISH_INTERVAL_S, "cannot publish tables")
    ledger = SloLedger(platform.home.levels)
    if uses_proxy_counts():  # in a thread, because the loop is slow while replicas are missing
        run_periodically(
            ProxySync(platform, ledger).follow, _PROXY_POLL_INTERVAL_S, "cannot count requests"
        )
    alerting, outages = Alerting(platform, catalog), OutageDetector(platform, tables)
    publish_readers = ReadersPublisher(platform, catalog, registry)
    chores = _build_chores(platform, catalog, registry, alerting, outages, ledger, publish_readers)
    validator = PackageValidator(
        platform.artifacts(),
        platform.library,
        timeout_s=settings.validation_timeout_s,
        is_online=partial(is_online_for_model, platform),
        kept_views=lambda: platform.active_definitions().kept,
        has_copy=lambda online_id: bool(platform.online().versions(online_id)),
        has_index=lambda online_id: bool(usable_header(platform.online(), online_id)),
        unfamiliar=partial(describe_input_drift, platform),
    )
    return ControlPlane(
        catalog,
        registry,
        platform.artifacts(),
        RayClusterRuntime(platform),
        validator,
        check_gpu=validator.check_gpu,
        fetched=bool(platform.settings.storage.url),
        clock=platform.clock,
        state_file=platform.home.serving_state,
        read_schemas=platform.table_schemas,
        sizes=platform.table_sizes,
        staging_timeout_us=int(settings.staging_timeout_s * SECOND),
        chores=chores,
        report=partial(chores.report, "Reconcile"),
        caches=platform.settings.online.cache_actors,
        gate=partial(consistency_gate, platform.home, platform.clock),
        spent=partial(is_error_budget_exhausted, platform.home, platform.clock),
        own=RayDedicatedReplicas(platform),
        has_proxy=haproxy_binary() is not None,
        require_primary=platform.require_primary,
        report_fenced=alerting.record_fenced,
        after_change=publish_readers,
        start_run=partial(submit_unless_active, platform),
    )


def _build_chores(
    platform: Platform,
    catalog: Catalog,
    registry: AuditedRegistry,
    alerting: Alerting,
    outage_detector: OutageDetector,
    ledger: SloLedger,
    publish_readers: ReadersPublisher,
) -> PeriodicTasks:
    clock, keep_logs_s = platform.clock, platform.settings.control.keep_logs_s
    maintenance_interval = platform.settings.lake.maintain_s * SECOND
    ray_jobs, needs_snapshot = RayJobs(platform), partial(_needs_snapshot, platform)
    jobs = BackgroundJobs(platform, catalog, ray_jobs, needs_snapshot)
    monitor_scheduler = MonitorScheduler(catalog, clock, partial(submit_monitor_check, platform))
    adaptation_scheduler = AdaptationScheduler(catalog, clock, partial(jobs.start, "experiment"))
    external = ExternalChanges(platform)
    training_scheduler = TrainingScheduler(platform, catalog, partial(start, platform), external)
    rule_engine = create_rule_engine(
        platform, catalog, registry, partial(submit_unless_active, platform)
    )
    start_erasure = partial(
        ray_jobs.start, "erase", "pending", ["features", "erasures", "--resume"]
    )
    backlogs, followers = Backlogs(platform, catalog, external), FollowerRegistry(platform.home)
    return PeriodicTasks(
        clock,
        {
            "PublishReaders": (1, publish_readers),  # every step
            "MaintainLake": (maintenance_interval, partial(jobs.start, "maintain")),
            "TakeSnapshot": (10 * MINUTE, lambda: needs_snapshot() and jobs.start("snapshot")),
            "EndLostRun": (_CHORE_INTERVAL, partial(close_lost_runs, platform, catalog)),
            "ReadFollowers": (
                _CHORE_INTERVAL,
                lambda: record_tensor_use(catalog, followers.tensor_uses(clock.now()), clock.now()),
            ),
            "CheckMonitor": (_CHORE_INTERVAL, monitor_scheduler),
            "CheckServed": (
                MINUTE,
                PeriodicChecks(platform, catalog, partial(submit_consistency_check, platform)),
            ),
            "AdaptExperiment": (_CHORE_INTERVAL, adaptation_scheduler),
            "CheckRollout": (
                MINUTE,
                RolloutCheckScheduler(catalog, clock, partial(jobs.start, "rollout")),
            ),
            "Erase": (5 * SECOND, ErasureScheduler(platform.home, clock, start_erasure)),
            "Repair": (
                5 * SECOND,
                RepairScheduler(
                    platform, partial(jobs.start, "online-repair"), alerting.record_repairs
                ),
            ),
            "MeasureFreshness": (SECOND, FreshnessWatch(platform)),
            "RetryJob": (_CHORE_INTERVAL, jobs),
            "WatchJobs": (5 * MINUTE, partial(check_for_stuck_jobs, platform)),
            "BeginRun": (_CHORE_INTERVAL, training_scheduler),
            "RetryRun": (
                _CHORE_INTERVAL,
                TrainingRetries(platform, catalog, partial(submit_unless_active, platform)),
            ),
            "Materialize": (
                _CHORE_INTERVAL,
                RefreshScheduler(catalog, clock, RayMaterializations(ray_jobs), backlogs.for_view),
            ),
            "Derive": (
                _CHORE_INTERVAL,
                RefreshScheduler(
                    catalog, clock, RayDerivations(ray_jobs), backlogs.for_source, DERIVED_TABLES
                ),
            ),
            "Predict": (
                _CHORE_INTERVAL,
                PredictionScheduler(
                    catalog,
                    clock,
                    RayPredictions(ray_jobs),
                    partial(find_late_inputs, platform),
                    SECOND,
                ),
            ),
            "RunStep": (
                _CHORE_INTERVAL,
                RefreshScheduler(catalog, clock, RaySteps(platform), kind=STEPS),
            ),
            "ReadOutcomes": (
                _CHORE_INTERVAL,
                partial(poll_replica_counts, platform.clock, platform.settings, ledger),
            ),
            "KeepInputs": (5 * MINUTE, partial(collect_input_histograms, platform)),
            "RemoveOldWork": (HOUR, OperationStore(platform.home.work).remove_expired),
            "RemoveOldLogs": (keep_logs_s * SECOND // 4, partial(remove_old_logs, keep_logs_s)),
            "NoteOutages": (3 * SECOND, partial(alerting.record_outages, outage_detector)),
            "HostModels": (1, host_language_models(platform, catalog, registry)),  # every step
            "NoteAlerts": (_CHORE_INTERVAL, alerting),
            "ApplyRules": (_CHORE_INTERVAL, rule_engine),
            "SpreadReplicas": (_CHORE_INTERVAL, partial(spread_replicas, platform)),
            "SpreadGateway": (_CHORE_INTERVAL, partial(spread_gateway, platform)),
        },
        alerting.record_task_outcome,
    )


def _needs_snapshot(platform: Platform) -> bool:
    return platform.cluster() is not None and is_snapshot_due(platform, platform.library())


def submit_monitor_check(platform: Platform, monitors: Sequence[str]) -> bool:
    """Submits a job to check the given monitors. Returns False if one is already running."""
    first_monitor, *other_monitors = monitors
    extra_flags = [f"--also={name}" for name in other_monitors]
    return RayJobs(platform).start(
        "monitor", first_monitor, ["monitor", "check", first_monitor, "--act", *extra_flags]
    )


def submit_consistency_check(platform: Platform, service: str) -> bool:
    """Submits a job to check a service's served features. Returns False if one is running."""
    return RayJobs(platform).start("check", service, ["features", "check", service])


@dataclass(frozen=True, slots=True)
class RayJobs:
    """Runs background jobs as low-priority Ray jobs."""

    platform: Platform

    def start(self, kind: str, subject: str, command: Sequence[str], limit: int = 1) -> bool:
        """Submits a job and returns True.

        Returns False if the platform is down or moving to another cluster, or if this job or
        ``limit`` of its kind are running. A job counts as running for a few seconds after its end.
        """
        cluster, name = self.platform.cluster(), f"{kind}-{subject}"
        assert kind in CHORE_KINDS, "job kind must be reserved in CHORES"
        if cluster is None or self.platform.home.handover.exists():
            return False
        # Ignore team jobs, whose ids may have the same prefix.
        running_jobs = [
            job
            for job, team in unfinished_jobs(cluster).items()
            if job.startswith(f"{kind}-") and not team
        ]
        if name in running_jobs or len(running_jobs) >= limit:
            return False
        if not try_delete_job(cluster, name):  # Ray keeps each job's record, and reads them all
            return False
        niceness = 0 if kind == "erase" else 10  # stream workers wait for an erasure
        submit(cluster, name, [BACKGROUND_FLAG, *command], {"for": subject}, niceness=niceness)
        return True

    def outcome(self, kind: str, subject: str) -> JobOutcome | None:
        """Returns the outcome of the latest job for a kind and subject, or None if unfinished."""
        cluster = self.platform.cluster()
        return None if cluster is None else get_job_outcome(cluster, f"{kind}-{subject}")


@dataclass(frozen=True, slots=True)
class RayMaterializations:
    """Runs scheduled materializations as Ray jobs, up to ``online.concurrent_loads`` at once."""

    jobs: RayJobs

    def start(self, view: str, *flags: str) -> bool:
        """Submits a view's materialization job. Returns False if it must wait for another one."""
        limit = self.jobs.platform.settings.online.concurrent_loads
        name = _qualified_name(self.jobs.platform, "FeatureView", view)
        return self.jobs.start(
            "materialize", view, ["features", "materialize", name, *flags], limit
        )

    def outcome(self, view: str) -> JobOutcome | None:
        """Returns the outcome of a view's latest job, or None if unfinished."""
        return self.jobs.outcome("materialize", view)


@dataclass(frozen=True, slots=True)
class RayDerivations:
    """Derives scheduled tables in Ray jobs, up to ``online.concurrent_loads`` at once."""

    jobs: RayJobs

    def start(self, source: str, *flags: str) -> bool:
        """Submits a table's job. Returns False if it must wait, and raises if over its quota."""
        platform = self.jobs.platform
        check_project_quota(platform, source_project(platform, source))
        command = ["features", "derive", _qualified_name(platform, "Source", source), *flags]
        return self.jobs.start("derive", source, command, platform.settings.online.concurrent_loads)

    def outcome(self, source: str) -> JobOutcome | None:
        """Returns the outcome of a table's latest job, or None if unfinished."""
        return self.jobs.outcome("derive", source)


@dataclass(frozen=True, slots=True)
class RayPredictions:
    """Runs scheduled predictions as Ray jobs, up to ``online.concurrent_loads`` at once."""

    jobs: RayJobs

    def start(self, schedule: str, *span: str) -> bool:
        """Submits a job for a range of a schedule's times. Returns False if it must wait."""
        platform = self.jobs.platform
        command = ["runs", "backfill", _qualified_name(platform, "Schedule", schedule), *span]
        limit = platform.settings.online.concurrent_loads
        return self.jobs.start("predict", schedule, [*command, "--yes"], limit)

    def outcome(self, schedule: str) -> JobOutcome | None:
        """Returns the outcome of a schedule's latest job, or None if unfinished."""
        return self.jobs.outcome("predict", schedule)


def _qualified_name(platform: MetadataStores, kind: str, name: str) -> str:
    """Returns ``project/name``, because a plain name is ambiguous if two projects use it."""
    with platform.catalog() as catalog:
        stored = catalog.find(kind, name)
    return f"{stored.resource.project}/{name}" if stored and stored.resource.project else name


def poll_replica_counts(clock: Clock, settings: Settings, ledger: SloLedger) -> None:
    """Polls the replicas' request counts into the SLO ledger. A failed poll loses no counts."""
    add_replica_counts(clock, settings, ledger, uses_proxy_counts())


def add_replica_counts(
    clock: Clock, settings: Settings, ledger: SloLedger, has_proxy: bool
) -> bool:
    """Adds the replicas' request counts to the SLO ledger.

    If HAProxy also counts requests, only outcomes that it cannot observe are added. Returns False
    if the replicas did not respond.
    """
    pools = settings.serving.places
    reports = _try_serve_call(predictors.collect_outcomes, pools, _STATUS_TIMEOUT_S, has_proxy)
    if reports is None:
        return False
    if has_proxy:
        ledger.add({report.id: report.counts for report in reports}, clock.now())
    else:
        ledger.observe(reports, clock.now())
    return True


def _try_serve_call[T](function: Callable[..., T], *arguments: Any) -> T | None:
    """Calls a Serve function and returns its result, or None if it fails."""
    try:
        return function(*arguments)
    except Exception as error:
        _log.info("Serve is not responding: %s", type(error).__name__)
        return None


def is_error_budget_exhausted(home: Home, clock: Clock, model: str, availability: float) -> bool:
    """Returns whether a model's error budget is exhausted."""
    monthly_counts = SloLedger(home.levels).model_counts(model, clock.now() - SLO_WINDOW)
    return is_budget_exhausted(monthly_counts, availability)


class RayClusterRuntime:
    """Implements ``ClusterRuntime`` on the current Ray cluster."""

    def __init__(self, platform: Installation) -> None:
        self._platform = platform
        self._workers = StreamWorkers(platform)
        self._pools = platform.settings.serving.places
        self._publish_home = HomePublisher(platform.home).tell
        run_periodically(self._publish_home)

    def replicas(self) -> Sequence[ReplicaReports] | None:
        """Returns each replica's model statuses, or None if Serve is not responding."""
        replicas: Any = (
            _try_serve_call(predictors.replica_statuses, self._pools, _STATUS_TIMEOUT_S) or ()
        )
        fields = ("serving", "digest", "ready", "reason", "evidence", "generation")

        def to_report(model: Mapping[str, Any]) -> ReplicaModelReport:
            # During an upgrade, replicas of the previous release do not report the last fields.
            values = [*(model[name] for name in fields), model.get("transient", False)]
            values += [model.get("loaded", True), model.get("tensor_use", "")]
            return ReplicaModelReport(*values)

        return [
            {model["name"]: to_report(model) for model in replica} for replica in replicas
        ] or None

    def push(self, state: DesiredState) -> None:
        """Sends the desired models to every replica."""
        try:
            self._publish_home()  # for replicas that start meanwhile
            publish_deployed(latency_slos(state))
            predictors.set_models(self._pools, state)
        except Exception as error:
            raise Unavailable(
                f"Serve is not responding: {type(error).__name__}: {error}"
            ) from error

    def actors(self) -> frozenset[str]:
        """Returns the names of the running actors that the control loop manages."""
        return frozenset(name for name in actor_names(ray) if _is_managed_actor(name))

    def actors_to_relocate(self) -> frozenset[str]:
        """Returns the names of the actors that should move to another node."""
        return self._workers.find_misplaced(self.actors())

    def refresh_streams(self, sources: Sequence[Source]) -> None:
        """Makes the stream workers reload any sources that have changed."""
        self._workers.refresh(sources)

    def remote_nodes(self) -> frozenset[str]:
        """Returns the addresses of nodes without access to the home directory."""
        return frozenset(nodes_without_home(self._platform.home))

    def start(self, name: str) -> None:
        """Starts a named actor: a prediction writer, event writer, cache or stream worker."""
        root = str(self._platform.home.root)
        if name.startswith(PREDICTION_WRITER_NAME):
            open_log = partial(open_predictions, root)
            address = name.removeprefix(PREDICTION_WRITER_NAME).removeprefix(":")
            node = nodes_without_home(self._platform.home).get(address, "")
            if node or not address:  # otherwise the node has just left
                start_prediction_writer(self._platform.home.spool, open_log, name=name, node=node)
        elif name.startswith(f"{CACHE_ACTOR_PREFIX}:"):
            start_feature_cache(name, partial(build_cache, root))
        elif name == EVENT_WRITER_NAME:
            start_event_writer(EventWriter, root, eligible_nodes()[0])
        else:
            self._workers.start(name)

    def stop(self, name: str) -> None:
        """Stops a named actor permanently. Stream workers hand off their partition first."""
        if name.startswith(f"{STREAM_ACTOR_PREFIX}:"):
            self._workers.stop(name)
        else:
            _kill_actor(ray, name)


@dataclass(frozen=True, slots=True)
class RayDedicatedReplicas:
    """Runs one Serve application for each model that has dedicated replicas."""

    platform: Platform

    def list_replicas(self) -> Mapping[str, DedicatedAppStatus] | None:
        """Returns the dedicated replicas, or None if Serve or HAProxy is unavailable."""
        return (
            None if haproxy_binary() is None else _try_serve_call(predictors.dedicated_app_statuses)
        )

    def move(
        self,
        model: str,
        to: ReplicaStage,
        needs: ReplicaResources = NO_RESOURCES,
        limits: ReplicaLimits = DEFAULT_LIMITS,
    ) -> None:
        """Starts or stops a model's dedicated replicas, or switches their traffic on or off."""
        if to == ReplicaStage.NONE:
            predictors.remove_dedicated_replicas(model)
            return
        home = str(self.platform.home.root)
        _deploy_predictors(
            self.platform,
            home,
            (model,),
            receives_traffic=to == ReplicaStage.ASKED,
            resources=needs,
            limits=limits,
        )

    def idle_times(self) -> Mapping[str, int] | None:
        """Returns the time (µs) since each model's last request, or None if it is unknown."""
        pools = self.platform.settings.serving.places
        return _try_serve_call(predictors.collect_idle_times, pools, _STATUS_TIMEOUT_S)

    def work(self) -> LoadSample | None:
        """Returns each model's load across replicas, or None if Serve is not responding."""
        settings = self.platform.settings
        replicas = _try_serve_call(
            predictors.collect_busy_times, settings.serving.places, _STATUS_TIMEOUT_S
        )
        if replicas is None:
            return None
        load_by_model = Counter[str]()
        for replica in replicas:
            load_by_model.update(replica)
        return LoadSample(self.platform.clock.now(), settings.min_replicas, load_by_model)


def start_serve(home: Home, settings: Settings) -> None:
    """Starts Ray Serve and HAProxy if they are not already running."""
    http_settings = settings.http
    publish_saved_state(home)
    # Serve replaces an HAProxy that was too slow to start; running an application waits for it.
    with suppress(TimeoutError, RayActorError):
        serve.start(http_options={"host": http_settings.host, "port": http_settings.port})


def deploy_serving(platform: Installation, cluster: Cluster) -> None:
    """Deploys or updates the predictor application behind HAProxy."""
    start_serve(platform.home, platform.settings)
    for resources, pools in _pools_by_resources(platform.settings).items():
        _deploy_predictors(platform, cluster.home, pools, resources=resources)


def _pools_by_resources(settings: Settings) -> dict[ReplicaResources, tuple[int, ...]]:
    """Groups the shared and per-tier replica pools by the nodes that they run on."""
    pools = settings.serving.places
    if not settings.serving.reserved_nodes:
        return {NO_RESOURCES: pools}
    return {
        NO_RESOURCES: tuple(pool for pool in pools if pool != RESERVED_TIER),
        ReplicaResources(node_pool=RESERVED_POOL): (RESERVED_TIER,),
    }


def _can_spread(resources: ReplicaResources) -> bool:
    """Whether at least two nodes are known to fit replicas with these resources."""
    if resources.node_pool == RESERVED_POOL:
        live_nodes = (node for node in ray.nodes() if node["Alive"])
        return sum(node["Labels"].get(POOL_LABEL) == RESERVED_POOL for node in live_nodes) > 1
    return not resources.node_pool and len(eligible_nodes()) > 1


def spread_replicas(platform: Installation) -> bool:
    """Redistributes replicas after a second node joins. Returns True if it redeployed them."""
    settings = platform.settings.serving
    is_fixed_size = platform.settings.min_replicas == settings.replica_limit > 1
    home, has_redeployed = str(platform.home.root), False
    for resources, pools in _pools_by_resources(platform.settings).items():
        if is_fixed_size and _can_spread(resources) and not predictors.are_replicas_spread(pools):
            _deploy_predictors(platform, home, pools, wait=False, resources=resources)
            has_redeployed = True
    return has_redeployed


def _deploy_predictors(
    platform: Installation,
    home: str,
    pools: Iterable[ReplicaGroup],
    *,
    receives_traffic: bool = True,
    wait: bool = True,
    resources: ReplicaResources = NO_RESOURCES,
    limits: ReplicaLimits = DEFAULT_LIMITS,
) -> None:
    settings, cluster = platform.settings.serving, platform.cluster()
    try:
        predictors.deploy(
            partial(build_replica, home),
            pools,
            are_asked=receives_traffic,
            replicas=_min_replicas(platform.home, platform.settings),
            max_replicas=settings.replica_limit,
            redundant_replicas=settings.redundant_replicas,
            num_cpus=settings.replica_cpus,
            max_in_flight=settings.max_in_flight,
            # Serve restarts replicas when their maximum per node changes. With limits that can
            # change at any time, its own best-effort spreading has to do.
            is_spread=limits.maximum is None and _can_spread(resources),
            # A cluster can start the replica on another node.
            min_free_cores=settings.min_free_cores if cluster and cluster.is_managed else 0,
            is_pool_reserved=settings.reserved_pool,
            is_awaited=wait,
            needs=resources,
            limits=limits,
        )
    except RuntimeError as error:
        applications = serve.status().applications.values()
        messages = [d.message for app in applications for d in app.deployments.values()]
        lines = [line for message in messages for line in message.splitlines() if "Error: " in line]
        problem = f"the prediction service did not start: {lines[-1].strip() if lines else error}"
        raise Unavailable(problem, "Run tondo doctor.") from error


def _min_replicas(home: Home, settings: Settings) -> int:
    """Returns the minimum replica count, including redundancy if a high-tier model is deployed."""
    with suppress(DamagedData):  # reported by the replicas
        state = load_state(home.serving_state)
        if state is not None and state.has_important_model:
            return settings.serving.redundant_replicas
    return settings.min_replicas


def is_serving_up(pools: Iterable[int]) -> bool:
    """Returns whether all predictor applications are running."""
    status, names = _try_serve_call(serve.status), [predictors.app_name(pool) for pool in pools]
    applications = {} if status is None else status.applications
    return all(n in applications and applications[n].status == "RUNNING" for n in names)


def flush_and_stop(ray_client: Any, pools: Iterable[int], *, remove: bool) -> bool:
    """Flushes buffered data to disk and stops the control loop.

    With ``remove``, also removes Tondo's actors and applications from the cluster. Returns whether
    the replicas flushed their prediction logs. Other failures are ignored, because those steps
    recover from disk on the next start.
    """
    is_flushed = _try_serve_call(predictors.flush_predictions, pools, _FLUSH_TIMEOUT_S) is not None
    for name in prediction_writers(ray_client):
        with suppress(Exception):
            writer = ray_client.get_actor(name, namespace=NAMESPACE)
            ray_client.get(writer.commit.remote(), timeout=10.0)
    _pause_loop_and_streams(ray_client)
    if remove:
        _remove_apps_and_actors(ray_client)
        with suppress(Exception):
            withdraw_cluster()
    return is_flushed


def stop_control_plane(ray_client: Any) -> None:
    """Removes the control actor and the stream workers. Predictions and events still work."""
    _pause_loop_and_streams(ray_client)
    for name in (CONTROL, *running_workers()):
        _kill_actor(ray_client, name)


def _pause_loop_and_streams(ray_client: Any) -> None:
    with suppress(Exception):
        control_actor = ray_client.get_actor(CONTROL, namespace=NAMESPACE)
        ray_client.get(control_actor.stop.remote(), timeout=10.0)
    with suppress(Exception):
        release_partitions(running_workers())


def prepare_restart(ray_client: Any, platform: Platform) -> None:
    """Stops the platform's actors and dedicated replicas so that they are recreated.

    The shared replicas serve requests in the meantime.
    """
    flush_and_stop(ray_client, platform.settings.serving.places, remove=False)
    _kill_actors(ray_client)
    _stop_forwarding(platform)
    forget_deployments()  # so that the language models' replicas are replaced too
    replicas = RayDedicatedReplicas(platform)
    for model, app in (replicas.list_replicas() or {}).items():
        replicas.move(model, ReplicaStage.THERE, app.needs, app.limits)
        replicas.move(model, ReplicaStage.NONE)


def _stop_forwarding(platform: Installation) -> None:
    """Makes the other replicas score GPU models themselves. The control loop must be stopped."""
    try:
        state = load_state(platform.home.serving_state) or DesiredState()
    except DamagedData:  # reported by the replicas
        return
    policies = limit_forwarding(state.policies, gpu_models=())
    if policies != state.policies:
        state = replace(state, policies=policies, generation=state.generation + 1)
        save_state(platform.home.serving_state, state)
        for pool in platform.settings.serving.places:  # separately, in case one is unreachable
            _try_serve_call(predictors.set_models, [pool], state)


def _remove_apps_and_actors(ray_client: Any) -> None:
    from tondo.genai_gateway import on_ray as gateway

    with suppress(Exception):
        names = set(filter(predictors.is_platform_app, serve.status().applications))
        for name in names - {gateway.APP_NAME}:
            delete_application(name)  # so that all of them drain at the same time
        for name in names:
            with suppress(Exception):
                # Do not wait for LLM streams, which can last an hour.
                gateway.undeploy() if name == gateway.APP_NAME else serve.delete(name)
    _kill_actors(ray_client)


def _kill_actors(ray_client: Any) -> None:
    for name in actor_names(ray_client):
        if name == CONTROL or _is_managed_actor(name):
            _kill_actor(ray_client, name)


def _kill_actor(ray_client: Any, name: str) -> None:
    with suppress(ValueError):  # already stopped
        actor = ray_client.get_actor(name, namespace=NAMESPACE)
        if name == EVENT_WRITER_NAME:
            retire_event_writer(actor)
        ray_client.kill(actor, no_restart=True)


def _is_managed_actor(name: str) -> bool:
    return name == EVENT_WRITER_NAME or name.startswith(
        (PREDICTION_WRITER_NAME, f"{STREAM_ACTOR_PREFIX}:", f"{CACHE_ACTOR_PREFIX}:")
    )
