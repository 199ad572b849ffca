"""Assembles a predictor replica. This code runs in the replica's process."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.app.cluster.lifecycle.service.replica_erasures import ReplicaErasures
from tondo.app.data.streams import ValidatingEventSink
from tondo.app.installation.actor_names import EVENT_WRITER_NAME
from tondo.app.installation.audit_log.from_nodes import create_read_counter, record_on_home_node
from tondo.app.installation.audit_log.record import record_refusals
from tondo.app.installation.cluster import NAMESPACE
from tondo.app.installation.compose import Platform, platform_at
from tondo.app.installation.freshness_file import FreshnessFollower
from tondo.app.installation.settings import Settings
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.online import OnlineStores
from tondo.app.installation.tls import open_certificate
from tondo.features.durations import SECOND
from tondo.features.errors import FeatureError
from tondo.features.online.reads.cache import CacheBudget
from tondo.features.online.reads.invalidation import ChangeFeed
from tondo.features.online.reads.staleness import LatestFreshness
from tondo.features.online.store import OnlineReads
from tondo.features.system.operating_system import release_memory
from tondo.serving.capacity.autoscaling import UTILIZATION_METRIC
from tondo.serving.capacity.busy import UtilizationMeter
from tondo.serving.capacity.dedicated_replicas import SHARED_GROUP, ReplicaGroup, ReplicaPlacement
from tondo.serving.handler import RequestHandler
from tondo.serving.inputs.policy import TIERS
from tondo.serving.models.cache import ModelCache, ModelMemoryMetrics
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.indexes import NodeIndexes
from tondo.serving.models.loader import ReplicaLoader, shared_package_path
from tondo.serving.models.slots import ModelSlots
from tondo.serving.monitoring.input_counts import InputCounts
from tondo.serving.monitoring.metrics import BatchedMetrics, MetricsExporter, delta_exporter
from tondo.serving.monitoring.serve_panels import ServeDashboardMetrics
from tondo.serving.prediction_logs.buffer import BufferedLog
from tondo.serving.prediction_logs.spool import SpoolSink
from tondo.serving.predictor import Predictor
from tondo.serving.reads import ReadCounter, log_reads
from tondo.serving.refusals import RefusalBuffer, RefusalWriter
from tondo.serving.replica import Replica
from tondo.serving.web.access import FileKeyValidator, OpenAccess
from tondo.serving.web.shell import EventSink, FastPathApp, PredictionApp
from tondo.serving.web.tier_path import TierRouter
from tondo.training.package import preload_runtime

if TYPE_CHECKING:
    from tondo.serving.functions.host import FunctionHost
    from tondo.serving.rpc import RpcServer
    from tondo.serving.tracing.replica import ReplicaTracing
    from tondo.training.artifacts import ArtifactStore

_log = logging.getLogger("tondo.serving")
_LOW_PRIORITY = 10
"""Niceness for replicas in the lowest tier."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaStores:
    """Where a replica reads and writes. ``ReplicaLoader`` describes the first six."""

    store: OnlineReads
    reads: OnlineReads
    changes: ChangeFeed | None
    outage: OnlineReads | None = None
    locate: Callable[[DesiredModel], Path] = shared_package_path
    freshness: LatestFreshness | None = None
    refresh_freshness: Callable[[], None] | None = None
    keys_file: Path
    spool: SpoolSink
    check_room: Callable[[], None] | None = None
    write_refusals: RefusalWriter
    read_counter: ReadCounter = field(default_factory=lambda: ReadCounter(log_reads, 3_600))


def _platform_stores(platform: Platform) -> ReplicaStores:
    changes = platform.change_feed(store := platform.store_reads())
    freshness = FreshnessFollower(platform.home)
    return ReplicaStores(
        store=store,
        reads=platform.cached_reads(store, changes),
        changes=changes,
        outage=_open_outage_snapshots(platform),
        locate=_package_locator(platform.artifacts())
        if platform.settings.storage.url
        else shared_package_path,
        freshness=freshness.latest,
        refresh_freshness=freshness.refresh,
        keys_file=platform.home.keys,
        spool=SpoolSink(platform.home.spool),
        write_refusals=partial(record_on_home_node, record_refusals, platform),
        read_counter=create_read_counter(platform),
    )


def build_replica(home: str, pool: ReplicaGroup) -> Replica:
    """Builds a replica for the installation at ``home``. Called by Serve in the replica's process.

    ``pool`` is the tier or model to serve. Replicas in the lowest tier run at reduced CPU priority.
    """
    import ray

    from tondo.serving.on_ray import RayEventSink, RayExporter

    if pool == TIERS[-1]:
        os.nice(_LOW_PRIORITY)
    platform = platform_at(Path(home))
    events = ValidatingEventSink(platform, RayEventSink(EVENT_WRITER_NAME, NAMESPACE))
    has_gpu = isinstance(pool, str) and bool(ray.get_gpu_ids())
    return create_replica(platform, RayExporter(), events, pool, has_gpu=has_gpu)


def create_replica(
    platform: Platform,
    exporter: MetricsExporter,
    events: EventSink | None = None,
    pool: ReplicaGroup = SHARED_GROUP,
    *,
    has_gpu: bool = False,
    stores: ReplicaStores | None = None,
) -> Replica:
    """Creates a replica that sends metrics to ``exporter`` and incoming events to ``events``.

    ``pool`` is the tier or model that it is dedicated to, if any. ``has_gpu`` tells whether a GPU
    is reserved for that model. ``stores`` replace the platform's, for a replica outside it.
    """
    settings, home = platform.settings, platform.home
    stores, input_counts = stores or _platform_stores(platform), InputCounts()

    def create_function_host() -> FunctionHost:
        from tondo.serving.functions.host import FunctionHost

        app.handler.runs_functions = True
        return FunctionHost(cache.reserve, exporter)

    def clear_caches() -> None:
        loader.clear_caches()
        indexes.refresh()  # so that a follower confirms an erasure only after the old file is gone

    indexes = NodeIndexes(stores.store, home.indexes)
    loader = ReplicaLoader(
        stores.store,
        stores.reads,
        platform.clock,
        cache_us=int(settings.online.cache_s * SECOND),
        shared_us=int(settings.online.shared_cache_s * SECOND),
        changes=stores.changes,
        cache_budget=CacheBudget(settings.online.cache_bytes),
        outage=stores.outage,
        inputs=input_counts,
        batch_ms=settings.serving.batch_ms,
        create_function_host=create_function_host,
        warms_services=not isinstance(pool, str),
        gpu_model=str(pool) if has_gpu else "",
        locate=stores.locate,
        freshness=stores.freshness,
        indexes=indexes,
    )
    traces = _create_traces(platform)
    load_model = traces.models(loader.model) if traces else loader.model
    cache = ModelCache(
        load_model, settings.serving.model_bytes, platform.clock, released=release_memory
    )
    utilization_meter, panels = UtilizationMeter(), ServeDashboardMetrics(exporter)
    metrics = BatchedMetrics(
        exporter,
        ModelMemoryMetrics(cache.counts, exporter).flush,
        lambda: exporter.level(UTILIZATION_METRIC, utilization_meter()),
        lambda: panels.in_flight(app.admission.in_flight),
        lambda: exporter.level("tondo_feature_cache_bytes", loader.cache_budget.used_bytes),
        input_counts.flush,
        loader.flush_function_metrics,
        delta_exporter("tondo_feature_reads_total", "tier", loader.tiers, exporter),
        show=panels.export_responses,
    )
    prediction_log = BufferedLog(
        stores.spool, rate=settings.serving.log_rate, check_room=stores.check_room
    )
    predictor = Predictor(
        platform.clock, traces.log(prediction_log) if traces else prediction_log, metrics, cache
    )
    predictor.reads = stores.read_counter if settings.audit.reads else None
    is_auth_disabled = settings.http.auth == "off"
    file_keys = FileKeyValidator(
        stores.keys_file, platform.clock, lambda: replica.slots.desired.projects
    )
    keys = OpenAccess() if is_auth_disabled else file_keys
    app = PredictionApp(predictor, keys, metrics, events)
    app.handler.refusals = RefusalBuffer(stores.write_refusals)
    placement = ReplicaPlacement(frozenset(settings.serving.places[1:]), pool)
    entry_app: FastPathApp = traces.app(app) if traces else app
    if placement.apart and isinstance(pool, int):
        entry_app = TierRouter(entry_app, app.handler, placement)
    replica: Replica = Replica(
        predictor=predictor,
        slots=ModelSlots(
            predictor,
            cache,
            traces.wrap_service_loader(loader.service) if traces else loader.service,
            lambda model: preload_runtime(shared_package_path(model)),
            placement,
        ),
        app=app,
        log=prediction_log,
        metrics=metrics,
        inputs=input_counts,
        state_file=home.serving_state,
        # gRPC requests have no path to route by, so the shared replicas serve all models.
        rpc=None if pool else _create_rpc_server(settings, app.handler),
        door=entry_app,
        stop_functions=loader.stop_functions,
        clear_caches=clear_caches,
        refresh_indexes=indexes.refresh,
        changes=stores.changes,
        refresh_freshness=stores.refresh_freshness,
        refresh_erasures=ReplicaErasures(
            home, loader.set_mask, prediction_log, loader.outage
        ).refresh,
    )
    return replica


def _package_locator(artifacts: ArtifactStore) -> Callable[[DesiredModel], Path]:
    """Returns a function that locates packages in this node's object storage cache."""
    return lambda model: artifacts.path(model.digest)


def _create_traces(platform: Installation) -> ReplicaTracing | None:
    """Returns the replica's tracing wrappers, or None if no collector is configured."""
    traces = platform.traces()
    if traces is None:
        return None
    from tondo.serving.tracing.replica import ReplicaTracing

    return ReplicaTracing(traces)


def _open_outage_snapshots(platform: OnlineStores) -> OnlineReads | None:
    """Opens the optional outage snapshots. On failure, logs the error and returns None."""
    try:
        return platform.outage_reads()
    except FeatureError as error:
        _log.error(
            "cannot read the outage snapshots; to fix this, remove %s",
            platform.home.outage,
            exc_info=error,
        )
        return None


def _create_rpc_server(settings: Settings, handler: RequestHandler) -> RpcServer | None:
    """Creates the gRPC server, or returns None if no gRPC port is configured."""
    if not settings.serving.grpc_port:
        return None
    from tondo.serving.rpc import RpcServer

    host = settings.http.host
    address = f"[{host}]" if ":" in host else host
    address = f"{address}:{settings.serving.grpc_port}"
    return RpcServer(handler, address, open_certificate(settings.tls))
