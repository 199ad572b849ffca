"""Runs the prediction service on Ray Serve."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict
from typing import Any, cast

import ray
from ray import serve
from ray.exceptions import RayError, RayTaskError
from ray.serve import metrics as serve_metrics
from ray.serve.schema import ApplicationStatus
from ray.util import metrics as ray_metrics

from tondo.features.durations import DAY, SECOND
from tondo.features.errors import Unavailable
from tondo.features.system.blocking import outside_event_loop
from tondo.features.system.clock import SystemClock
from tondo.features.system.deadline import Deadline
from tondo.features.system.ray_internals.cluster import observe_all
from tondo.features.system.ray_internals.serve import (
    bind_to_node_address,
    delete_application,
    get_serve_applications,
    serve_latency_buckets,
    with_fixed_version,
)
from tondo.serving.capacity.autoscaling import (
    FREE_CORES_METRIC,
    IMPORTANT_MODEL_METRIC,
    QUEUE_METRIC,
    UTILIZATION_METRIC,
)
from tondo.serving.capacity.busy import UtilizationMeter
from tondo.serving.capacity.cpu_affinity import FreeCoreMeter, pin_event_loop, unpin_thread
from tondo.serving.capacity.dedicated_replicas import (
    DEDICATED_PREFIX,
    DEFAULT_LIMITS,
    LANGUAGE_MODEL_PREFIX,
    NO_RESOURCES,
    SHARED_GROUP,
    DedicatedAppStatus,
    ReplicaGroup,
    ReplicaLimits,
    ReplicaResources,
    dedicated_route_prefix,
    tier_path_prefix,
)
from tondo.serving.capacity.demand import Demand
from tondo.serving.capacity.node_pools import (
    replica_actor_options,
)
from tondo.serving.capacity.on_ray import DedicatedReplicaClient, autoscaling_config
from tondo.serving.capacity.queueing import QueueMeter
from tondo.serving.errors import NoEventWriter
from tondo.serving.front_door.report import Report
from tondo.serving.logs import current_ids, log_as_json
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.fallback_counts import FallbackUsage
from tondo.serving.models.forwarding import Forwarder, ForwardReply, score_forwarded
from tondo.serving.monitoring.input_counts import NamedCounts
from tondo.serving.monitoring.metrics import NO_LABELS, LatencyTotals
from tondo.serving.prediction_logs.buffer import LogCounts
from tondo.serving.replica import Replica, Traffic, tune_interpreter
from tondo.serving.web.demand_recorder import DemandRecorder
from tondo.serving.web.response_buffering import enable_write_coalescing
from tondo.serving.web.shell import FastPathApp, FastPathMiddleware
from tondo.training.package.arrays import Matrix

APP_NAME = "tondo"
DEPLOYMENT_NAME = "Predictor"
ReplicaFactory = Callable[[ReplicaGroup], Replica]
"""Creates a replica for a tier, for one model, or for the shared models."""
_DRAIN_TIMEOUT_S = 35
"""How long a replica may take to leave HAProxy, finish a tier 4 request and flush its log."""
_RPC_GRACE_S = 30.0
_WRITER_TRUST_S = 0.5
_PLACEMENT_TIMEOUT_S = 60
_SHUTDOWN_TIMEOUT_S = 120.0
"""After this long, a replica assumes that the shutdown was aborted and serves again."""

_log = logging.getLogger("tondo.serving")


class PredictorReplica:
    """The Serve deployment: each replica is a process with one predictor."""

    def __init__(self, build: ReplicaFactory, group: ReplicaGroup) -> None:
        log_as_json(_log)
        bind_to_node_address()
        enable_write_coalescing()
        self._replica = build(group)
        self._demand = Demand(self._replica.predictor.clock)
        client = DedicatedReplicaClient(DEPLOYMENT_NAME)
        self._forwarder = Forwarder(group, client.score, self._demand)
        self._replica.predictor.forwarder = self._forwarder
        self._replica.door = DemandRecorder(
            cast(FastPathApp, self._replica.http), self._replica.app.handler, self._demand
        )
        self._replica.start()
        tune_interpreter()
        FastPathMiddleware.open(self._replica.http)
        self._utilization = UtilizationMeter()
        self._queueing, self._free_cores = QueueMeter(), FreeCoreMeter()
        self._started_at = SystemClock().now()
        self._catch_up_task: asyncio.Task[None] | None = None

    async def __del__(self) -> None:
        """Closes the replica. Serve calls this after draining, or if initialization failed."""
        if not hasattr(self, "_replica"):
            return
        # Serve does not count requests on the fast path, but it has already waited for Uvicorn,
        # which closes each connection after its response.
        if self._replica.rpc is not None:
            # Save the log first, in case Serve's timeout ends while gRPC calls are finishing.
            self._replica.log.writes_through = True
            await asyncio.to_thread(self._replica.log.flush)
            await self._replica.rpc.stop(_RPC_GRACE_S)
        await asyncio.to_thread(self._replica.close)

    async def reconfigure(self, config: Mapping[str, Any]) -> None:
        """Does nothing. Serve requires it of deployments with a ``user_config``."""

    def record_autoscaling_stats(self) -> dict[str, float]:
        """Returns load metrics. Serve polls this every few seconds when autoscaling is on."""
        is_important = self._replica.slots.desired.has_important_model
        queue_load = self._queueing()
        return {
            UTILIZATION_METRIC: max(self._utilization(), queue_load.model_utilization),
            QUEUE_METRIC: queue_load.pressure,
            FREE_CORES_METRIC: self._free_cores(),
            IMPORTANT_MODEL_METRIC: float(is_important),
        }

    async def __serve_build_asgi_app__(self) -> object:
        """Returns the ASGI app that Serve mounts for requests that do not use the fast path.

        Serve calls this in the event loop that will handle requests.
        """
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(initializer=unpin_thread))
        self._forwarder.start()
        if self._replica.rpc is not None:
            await self._replica.rpc.start()
        pin_event_loop()
        return self._replica.http

    async def predict(self, *arguments: Any, **options: Any) -> dict[str, object]:
        """Calls ``Replica.predict`` for a caller with a Ray handle."""
        return await self._replica.predict(*arguments, **options)

    async def features(self, *arguments: Any, **options: Any) -> dict[str, object]:
        """Calls ``Replica.features`` for a caller with a Ray handle."""
        return await self._replica.features(*arguments, **options)

    async def score(self, model: DesiredModel, matrix: Matrix, timeout_us: int) -> ForwardReply:
        """Scores another replica's matrix. Errors are returned, to tell them from Ray's own."""
        clock = self._replica.predictor.clock
        deadline = Deadline(clock, clock.now() + min(timeout_us, DAY))
        return await score_forwarded(self._replica.slots.cache, model, matrix, deadline)

    async def idle_times(self) -> dict[str, int]:
        """Returns the time (µs) since a request last needed each model's dedicated replicas."""
        return self._demand.idle_times()

    async def set_models(self, state: dict[str, Any]) -> list[dict[str, object]]:
        """Applies a desired state and returns each model's status, including any load error."""
        statuses = await asyncio.to_thread(self._replica.set_models, DesiredState.of(state))
        return [status.data() for status in statuses]

    async def status(self) -> list[dict[str, object]]:
        """Returns each model's desired and serving version on this replica.

        The first call also reads the state file, to pick up updates that were sent during startup.
        """
        self._catch_up_task = self._catch_up_task or asyncio.create_task(
            asyncio.to_thread(self._replica.catch_up)
        )
        recent_use = self._replica.predictor.tensor_use.recent
        return [
            {**status.data(), "tensor_use": recent_use(status.name)}
            for status in self._replica.slots.status()
        ]

    async def stop_answering(self) -> None:
        """Rejects new requests because the cluster is about to stop."""
        self._replica.set_stopping(True)
        asyncio.get_running_loop().call_later(
            _SHUTDOWN_TIMEOUT_S, self._replica.set_stopping, False
        )

    async def flush(self) -> LogCounts:
        """Flushes the prediction log to the spool and returns the cumulative row counts."""
        return await asyncio.to_thread(self._replica.flush)

    async def busy(self) -> dict[str, int]:
        """Returns the time (µs) that this replica has spent on each model."""
        return self._replica.app.admission.busy()

    async def outcomes(self, is_direct: bool) -> Report:
        """Returns request outcome counts. ``is_direct`` omits requests that the proxy counts."""
        admission, now = self._replica.app.admission, SystemClock().now()
        counts = admission.outcomes(is_direct=is_direct)
        return Report(admission.replica, now, [(self._started_at, now)], counts)

    async def traffic(self) -> Traffic:
        """Returns per-model traffic statistics since the replica started."""
        return self._replica.traffic()

    async def take_fallback_counts(self) -> FallbackUsage:
        """Returns and resets the response counts of models and their fallbacks."""
        predictor = self._replica.predictor
        return predictor.fallback_counts.take(predictor.has_fallback)

    async def take_inputs(self) -> dict[str, NamedCounts]:
        """Returns and resets the input and score histograms, by package digest."""
        return await asyncio.to_thread(self._replica.inputs.take)


def deploy(
    build: ReplicaFactory,
    places: Iterable[ReplicaGroup] = (SHARED_GROUP,),
    *,
    are_asked: bool = True,
    replicas: int = 2,
    max_replicas: int = 0,
    redundant_replicas: int = 0,
    num_cpus: float = 0.5,
    max_in_flight: int = 256,
    is_spread: bool = False,
    min_free_cores: float = 0,
    is_pool_reserved: bool = False,
    is_awaited: bool = True,
    needs: ReplicaResources = NO_RESOURCES,
    limits: ReplicaLimits = DEFAULT_LIMITS,
) -> None:
    """Creates or updates one Serve application per replica group.

    ``build`` creates a replica and must be importable in the replica's process. If ``is_awaited``
    is set, the call waits for readiness, except for a model's dedicated replicas. Those receive
    traffic only if ``are_asked`` is set.

    Autoscaling is enabled if ``max_replicas`` exceeds ``replicas``, and ``redundant_replicas`` is
    the minimum for tier 1 and 2 models. Bounds in ``limits`` override all three. ``is_spread``
    places a fixed-size group on at least two nodes.
    """
    places = tuple(places)
    is_dedicated = any(isinstance(group, str) for group in places)
    if limits.maximum is not None:
        # The control loop scales to zero, by removing the application.
        replicas, max_replicas, redundant_replicas = limits.minimum or 1, limits.maximum, 0
    is_fixed_size = max_replicas <= replicas
    config = autoscaling_config(
        replicas, max_replicas, redundant_replicas, limits.delay_us / SECOND, min_free_cores
    )
    options: dict[str, Any] = {"autoscaling_config": config}
    if is_dedicated:
        # These report their load even at a fixed size, because their limits can change in place.
        options["user_config"] = {"needs": asdict(needs), "limits": asdict(limits)}
    elif is_fixed_size:
        options = {"num_replicas": replicas}
    deployment = serve.deployment(
        name=DEPLOYMENT_NAME,
        **options,
        graceful_shutdown_timeout_s=_DRAIN_TIMEOUT_S,
        max_ongoing_requests=max_in_flight,
        max_queued_requests=max_in_flight,
        # A new version of a single replica starts before the old one ends; of several, one by one.
        max_surge_percent=100 if replicas == 1 else 0,
        max_replicas_per_node=replicas - 1
        if is_spread and is_fixed_size and replicas > 1
        else None,
        ray_actor_options=replica_actor_options(needs, num_cpus, is_pool_reserved),
        health_check_period_s=1,
        logging_config={"enable_access_log": False, "log_level": "WARNING"},
    )(serve.ingress()(PredictorReplica))
    serve.run_many(
        [_build_run_target(deployment, build, group, are_asked) for group in places],
        wait_for_applications_running=is_awaited and not is_dedicated,
    )


def _build_run_target(
    deployment: Any, build: ReplicaFactory, group: ReplicaGroup, receives_traffic: bool
) -> serve.RunTarget:
    route: str | None = tier_path_prefix(group) or "/"
    if isinstance(group, str):
        # The replicas stay when only the route changes, and the model need not be loaded again.
        deployment = with_fixed_version(deployment)
        route = dedicated_route_prefix(group) if receives_traffic else None
    return serve.RunTarget(deployment.bind(build, group), app_name(group), route)


def describe_unhealthy_apps() -> str:
    """Describes the applications that have lost a replica, or returns "" if all are healthy."""
    names = [
        name
        for name, application in get_serve_applications().items()
        if is_platform_app(name)
        and not name.startswith(LANGUAGE_MODEL_PREFIX)  # these have alerts of their own
        and any(
            deployment["status"] == "UNHEALTHY"
            for deployment in application["deployments"].values()
        )
    ]
    return f"a replica of {', '.join(names)} has exited or is not responding" if names else ""


def remove_dedicated_replicas(model: str) -> None:
    """Drains and removes a model's dedicated replicas."""
    delete_application(app_name(model))


def are_replicas_spread(groups: Iterable[int]) -> bool:
    """Whether these groups' running applications were deployed with ``is_spread``."""
    applications = get_serve_applications()
    running_apps = [applications[name] for name in map(app_name, groups) if name in applications]
    deployments = [
        app["deployments"][DEPLOYMENT_NAME] for app in running_apps if app["deployments"]
    ]
    return all(app["deployment_config"].get("max_replicas_per_node") for app in deployments)


def dedicated_app_statuses() -> dict[str, DedicatedAppStatus]:
    """Returns the status of each model's dedicated replicas."""
    applications = get_serve_applications().items()
    return {
        n.removeprefix(DEDICATED_PREFIX): _dedicated_app_status(app)
        for n, app in applications
        if n.startswith(DEDICATED_PREFIX)
    }


def _dedicated_app_status(application: Mapping[str, Any]) -> DedicatedAppStatus:
    deployment = application["deployments"].get(DEPLOYMENT_NAME, {})
    replicas = deployment.get("replicas", ())
    config = deployment.get("deployment_config", {}).get("user_config") or {}
    running_count = sum(replica["state"] == "RUNNING" for replica in replicas)
    state = ApplicationStatus(application["status"]).value
    return DedicatedAppStatus(
        state,
        running_count,
        application.get("route_prefix") is not None,
        ReplicaResources(**config.get("needs", {})),
        ReplicaLimits(**config.get("limits", {})),
        starting=sum(replica["state"] == "STARTING" for replica in replicas),
        is_configured=bool(deployment),
        unplaced=sum(map(_is_unplaced, replicas)),
    )


def _is_unplaced(replica: Mapping[str, Any]) -> bool:
    if replica["state"] != "STARTING" or replica.get("node_id") or not replica.get("start_time_s"):
        return False
    return bool(SystemClock().now() / SECOND - replica["start_time_s"] > _PLACEMENT_TIMEOUT_S)


def app_name(group: ReplicaGroup) -> str:
    """Returns the Serve application name for a replica group."""
    if isinstance(group, str):
        return f"{DEDICATED_PREFIX}{group}"
    return f"{APP_NAME}-t{group}" if group else APP_NAME


def is_platform_app(application: str) -> bool:
    """Whether a Serve application belongs to the platform."""
    return application == APP_NAME or application.startswith(f"{APP_NAME}-")


def quiet_serve_logs() -> None:
    """Limits Serve's log messages in this process to warnings and errors."""
    logging.getLogger("ray.serve").setLevel(logging.WARNING)


def collect_busy_times(groups: Iterable[int], timeout_s: float = 10.0) -> list[dict[str, int]]:
    """Returns the time (µs) that each replica has spent on each model."""
    return _call_all(groups, timeout_s, "busy")


def collect_idle_times(groups: Iterable[int], timeout_s: float = 10.0) -> dict[str, int]:
    """Returns the time (µs) since a request last needed each model's dedicated replicas.

    If some replicas do not respond, the others can still wake a model. Running models then count
    as in use, because their requests may have gone to the missing replicas.
    """
    results = _poll_groups(groups, timeout_s, "idle_times")
    reports = [result for result in results if not isinstance(result, Exception)]
    running_models = _models_with_dedicated_replicas()
    if len(reports) < len(results):
        reports.append(dict.fromkeys(running_models, 0))
    for model in running_models:
        try:
            reports += _call_group(model, timeout_s, "idle_times")
        except TimeoutError:  # too busy to respond, so not idle
            reports.append({model: 0})
        except Exception as error:
            _log.debug("dedicated replicas unavailable: %s", error, extra={"model": model})
    idle_times: dict[str, int] = {}
    for report in reports:
        for model, idle_us in report.items():
            idle_times[model] = min(idle_us, idle_times.get(model, idle_us))
    return idle_times


def collect_outcomes(
    groups: Iterable[int], timeout_s: float = 10.0, is_direct: bool = False
) -> list[Report]:
    """Returns each replica's request outcomes; see ``Outcomes``."""
    return _call_all(groups, timeout_s, "outcomes", is_direct)


def collect_traffic(places: Iterable[int], timeout_s: float = 10.0) -> list[Traffic]:
    """Returns each replica's per-model traffic statistics since it started."""
    return _call_all(places, timeout_s, "traffic")


def take_fallback_counts(groups: Iterable[int], timeout_s: float = 10.0) -> list[FallbackUsage]:
    """Returns and resets each replica's model and fallback response counts."""
    return _call_all(groups, timeout_s, "take_fallback_counts")


def take_inputs(
    groups: Iterable[int], timeout_s: float = 30.0
) -> tuple[list[dict[str, NamedCounts]], int]:
    """Returns and resets each replica's input and score histograms.

    Also returns the number of replicas that did not respond.
    """
    results = _poll_groups([*groups, *_models_with_dedicated_replicas()], timeout_s, "take_inputs")
    input_counts = [result for result in results if not isinstance(result, Exception)]
    return input_counts, len(results) - len(input_counts)


def set_models(
    places: Iterable[int], desired: DesiredState, timeout_s: float = 60.0
) -> list[list[dict[str, object]]]:
    """Sends a desired state to every replica and returns their model statuses."""
    return _call_all(places, timeout_s, "set_models", desired.data())


def replica_statuses(
    groups: Iterable[int], timeout_s: float = 10.0
) -> list[list[dict[str, object]]]:
    """Returns the model statuses of every replica."""
    return _call_all(groups, timeout_s, "status")


def stop_answering(groups: Iterable[int], timeout_s: float = 10.0) -> None:
    """Makes all replicas reject new requests. Unreachable replicas are skipped."""
    all_groups: list[ReplicaGroup] = [*groups, *_models_with_dedicated_replicas()]
    for group in all_groups:
        with suppress(Exception):
            _call_group(group, timeout_s, "stop_answering")


def delete_other_apps(timeout_s: float = 10.0) -> None:
    """Deletes the platform's non-predictor applications and waits for them to stop.

    A graceful shutdown lets them flush buffered audit entries, which stopping Ray would discard.
    """
    names = {
        name
        for name, application in get_serve_applications().items()
        if is_platform_app(name) and DEPLOYMENT_NAME not in application["deployments"]
    }
    for name in names:
        delete_application(name)
    deadline = time.monotonic() + timeout_s
    while names & get_serve_applications().keys() and time.monotonic() < deadline:
        time.sleep(0.1)


def flush_predictions(groups: Iterable[int], timeout_s: float = 30.0) -> list[LogCounts]:
    """Flushes every replica's prediction log buffer to the spool."""
    return _call_all(groups, timeout_s, "flush")


def _call_all(groups: Iterable[int], timeout_s: float, method: str, *args: object) -> list[Any]:
    """Calls a method on all replicas in these groups, and on all dedicated replicas."""
    results = [
        response for group in groups for response in _call_group(group, timeout_s, method, *args)
    ]
    for model in _models_with_dedicated_replicas():
        # These may end at any moment; the shared replicas then answer for them.
        with suppress(Exception):
            results += _call_group(model, timeout_s, method, *args)
    return results


def _poll_groups(groups: Iterable[ReplicaGroup], timeout_s: float, method: str) -> list[Any]:
    """Returns each replica's result, with an exception for each replica or group that failed."""
    results: list[Any] = []
    for group in groups:
        try:
            results += outside_event_loop(
                _broadcast(group, method).results, timeout_s=timeout_s, return_exceptions=True
            )
        except Exception as error:  # none of its replicas can be reached
            results.append(error)
    return results


def _call_group(group: ReplicaGroup, timeout_s: float, method: str, *args: object) -> list[Any]:
    return list(outside_event_loop(_broadcast(group, method, *args).results, timeout_s=timeout_s))


def _broadcast(group: ReplicaGroup, method: str, *args: object) -> Any:
    """Broadcasts a call to a replica group and returns the pending responses."""
    return serve.get_deployment_handle(DEPLOYMENT_NAME, app_name(group)).broadcast(method, *args)


def _models_with_dedicated_replicas() -> list[str]:
    """Returns the models that have running dedicated replicas."""
    return [model for model, replicas in dedicated_app_statuses().items() if replicas.running]


class RayEventSink:
    """An EventSink that forwards events to the shared writer actor.

    Calls are not retried after a lost response, because the events may already be written.
    """

    def __init__(self, name: str, namespace: str) -> None:
        self._name, self._namespace = name, namespace
        self._writer: Any = None
        self._trusted_until = 0.0

    async def push(self, source: str, body: bytes, lines: bool) -> Mapping[str, object]:
        """Returns the writer's result, or raises its error. Raises NoEventWriter if it is away."""
        trace_ids, writer = current_ids(), await self._live_writer()
        try:
            # In a thread, because copying a large body would block predictions.
            response = await asyncio.to_thread(writer.push.remote, source, body, lines, trace_ids)
            sent_at = time.monotonic()
            result: Mapping[str, object] = await response
        except RayTaskError as error:
            raise getattr(error, "cause", error) from None
        except RayError as error:
            self._writer = None
            raise Unavailable(
                f"{self._name} did not respond ({type(error).__name__}): the events may be lost",
                "Send the events again. Events with an event_id are deduplicated.",
            ) from error
        self._trusted_until = sent_at + _WRITER_TRUST_S
        return result

    async def _live_writer(self) -> Any:
        """Checks a writer that has not just taken events. If a push fails, they are in doubt."""
        writer = self._writer
        if writer is None or time.monotonic() > self._trusted_until:
            try:
                writer = writer or await asyncio.to_thread(
                    ray.get_actor, self._name, self._namespace
                )
                await writer.node.remote()
            except (RayError, ValueError) as error:
                self._writer = None
                hint = "Check tondo status. No event was written."
                raise NoEventWriter(f"{self._name} is not running", hint) from error
            self._writer = writer
        return writer


class RayExporter:
    """Exports metrics to Ray's Prometheus endpoint.

    Metrics prefixed with ``serve_`` are labeled with the application, deployment and replica.
    """

    def __init__(self) -> None:
        self._metrics: dict[str, Any] = {}
        self._histograms = defaultdict[tuple[object, ...], LatencyTotals](LatencyTotals)

    def count(self, name: str, amount: int, labels: Mapping[str, str]) -> None:
        """Adds to a counter."""
        self._get_or_create_metric("Counter", name, labels).inc(amount, dict(labels))

    def observe(self, name: str, values: Sequence[float], labels: Mapping[str, str]) -> None:
        """Adds values to a histogram. Tondo's own expire unless this is called every second."""
        if _is_serve_metric(name):
            buckets = serve_latency_buckets()
            histogram = self._get_or_create_metric("Histogram", name, labels, boundaries=buckets)
            observe_all(histogram, values, dict(labels))
            return
        # Ray's agent would replay each value of a histogram in Python, at a tenth of the cost of
        # the prediction. These gauges are the same series to Prometheus.
        totals = self._histograms[name, *labels.items()]
        totals.add(values)
        for suffix, bound, value in totals.series():
            self.level(name + suffix, value, {**labels, **bound})

    def level(self, name: str, value: float, labels: Mapping[str, str] = NO_LABELS) -> None:
        """Sets a gauge."""
        self._get_or_create_metric("Gauge", name, labels).set(value, dict(labels))

    def _get_or_create_metric(
        self, kind: str, name: str, labels: Mapping[str, str], **options: Any
    ) -> Any:
        if name not in self._metrics:
            metrics_module = serve_metrics if _is_serve_metric(name) else ray_metrics
            self._metrics[name] = getattr(metrics_module, kind)(
                name, tag_keys=tuple(labels), **options
            )
        return self._metrics[name]


def _is_serve_metric(metric: str) -> bool:
    return metric.startswith("serve_")
