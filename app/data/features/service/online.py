"""Materializes views into the online store, and reads online values."""

from __future__ import annotations

import shutil
import threading
from collections import defaultdict
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.app.data.features.results.online import MaterializeResult, OnlineValues
from tondo.app.data.features.service.newest_events import NewestEvents
from tondo.app.data.features.service.old_data import stale_data_warnings
from tondo.app.data.features.service.placement import guard_move
from tondo.app.data.streams import open_local_processors
from tondo.app.errors import Conflict, NotFound, Unavailable
from tondo.app.installation.actor_calls import ActorCaller, remote_call
from tondo.app.installation.actor_names import (
    EVENT_WRITER_NAME,
    PREDICTION_WRITER_NAME,
    stream_actor_name,
    stream_actor_names,
)
from tondo.app.installation.cluster import Cluster, actor_names, connect
from tondo.app.installation.compose import Platform
from tondo.app.installation.freshness_file import read_freshness
from tondo.app.installation.home import Home
from tondo.app.installation.pending_erasures import read_pending, wait_for_erasures
from tondo.app.installation.store_owner import check_online_stores
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.online import OnlineStores
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.derived.side_tables import locate_views
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.offline.joining.snapshots import resolve_snapshots
from tondo.features.offline.joining.staged_join import StageRunner
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.freshness import Freshness
from tondo.features.online.lake_reads import LakeReads
from tondo.features.online.materialize import ApproveCallback
from tondo.features.online.materialize import materialize as materialize_view
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.staleness import FreshnessCheck, LatestFreshness
from tondo.features.online.served import Served
from tondo.features.online.view_ids import view_id
from tondo.features.system.clock import Clock
from tondo.features.system.progress import ProgressCallback
from tondo.serving.inputs.degradation import compute_degradation
from tondo.serving.inputs.plan import RequestShape, provenance, request_shape
from tondo.training.gallery.lock import WriterLock

if TYPE_CHECKING:
    from tondo.features.offline.tables.maintenance import MaintainedLake
    from tondo.features.online.store import OnlineStore
    from tondo.features.stream.processor import StreamProcessor

_LOCAL_STREAMS_LOCK = threading.Lock()
"""Concurrent loads take turns with local stream processors: a checkpoint has a single user."""


def materialize(
    platform: Platform,
    view: FeatureView,
    cutoff: int,
    advance: ProgressCallback,
    *,
    full: bool = False,
    may_empty: bool = True,
    online_id: str = "",
    approve: ApproveCallback | None = None,
) -> MaterializeResult:
    """Materializes a view as a new online version, after stream workers have built its heads.

    The cutoff is capped at the stream's watermark. Otherwise, an event between the two would be
    missing from both the tail and the head. See ``MaterializedVersion`` for the result's fields.
    Raises Conflict if another process is materializing the view.
    """
    if platform.home.is_former and platform.settings.online.servers:
        raise Conflict(
            f"{platform.home.root} was replaced by a restore, but shares the online store",
            "Set TONDO_HOME to the restored home. To return to this one, give it its old name.",
        )
    store, online_id = platform.online(), online_id or view_id(view)
    (view,) = locate_views(platform.lake(), [view])
    with (
        materialization_lock(platform.home, view, "materialize") as scratch,
        guard_move(platform, store, online_id),
    ):
        previous_versions = store.versions(online_id)[:1]
        cluster = platform.cluster()
        sources = with_joined_sources([view.source])
        if cluster is None:
            for source in sources:
                _flush_stream_locally(platform, source)
            start_heads = partial(_start_heads_locally, platform, view.source)
        else:
            actors = ActorCaller(platform, cluster)
            watermarks = [_flush_stream(actors, source) for source in sources]
            watermark = min((time for time in watermarks if time is not None), default=cutoff)
            if cutoff <= platform.clock.now():
                cutoff = min(cutoff, watermark)
            start_heads = partial(_start_heads_on_cluster, actors, view)
        report = materialize_view(
            view,
            platform.lake(),
            store,
            cutoff,
            now=platform.clock.now(),
            start_heads=start_heads,
            progress=advance,
            run=None if cluster is None else _ray_runner(cluster, view, advance),
            scratch=scratch if cluster is None else platform.exchange() or scratch,
            full=full,
            online_id=online_id,
            may_empty=may_empty,
            approve=approve,
        )
    version = report.version
    later_versions = [
        each.number for each in previous_versions if cutoff < each.cut and not version.partitions
    ]
    result: MaterializeResult = {
        "view": version.view,
        "version": version.number,
        "cut": cutoff,
        "keys": report.keys,
    }
    if report.updated_keys is not None:
        result["updatedKeys"] = report.updated_keys
    if report.full_load_reason:
        result["fullLoadReason"] = report.full_load_reason
    if later_versions:
        result["earlierThan"] = later_versions[0]
    if report.left_out:
        result["leftOut"] = report.left_out
    return with_findings(result, report.remarks)


@contextmanager
def materialization_lock(home: Home, view: FeatureView, purpose: str) -> Iterator[Path]:
    """Locks a view so that concurrent materializations cannot take the same version number.

    Yields a clean scratch path. ``purpose`` separates the locks for online versions and outage
    snapshots. Raises Conflict if the lock is held.
    """
    lock_path = home.run / purpose / view_id(view)
    scratch = lock_path.with_name(f"{lock_path.name}.files")
    try:
        lock = WriterLock(lock_path, purpose)
    except Conflict:
        raise Conflict(
            f"another process is materializing {view_id(view)}",
            "Try again when that process has finished.",
        ) from None
    try:
        shutil.rmtree(scratch, ignore_errors=True)
        yield scratch
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
        lock.release()


def _ray_runner(cluster: Cluster, view: FeatureView, on_progress: ProgressCallback) -> StageRunner:
    """Returns a runner that executes materialization tasks on the cluster."""
    connect(cluster)
    from tondo.features.on_ray.task_runner import TaskRunner

    return TaskRunner(f"materialize:{view.name}", on_progress)


def views_to_materialize(platform: OnlineStores, library: Library, source: Source) -> list[str]:
    """Lists a streaming source's online views that must be rematerialized after a file load.

    Heads are only updated from the event log, so they do not include rows loaded from files.
    """
    if source.stream is None:
        return []
    store = platform.online()

    def is_online(view: FeatureView) -> bool:
        try:
            return bool(store.versions(view_id(view)))
        except Unavailable:
            return True  # the store is down, so assume that the view is online

    return [view.name for view in library.views_of(source) if is_online(view)]


def outdated_views(platform: Platform, library: Library, source: Source) -> list[str]:
    """Lists a batch source's online views whose table changed after materialization."""
    if source.stream is not None or source.table not in platform.tables():
        return []
    store, snapshots = platform.online(), platform.lake().history(source.table).snapshots
    load_indexes = [index for index, snapshot in enumerate(snapshots) if snapshot.kind != "compact"]
    current_snapshot_ids = {
        snapshot.id for snapshot in snapshots[max(load_indexes, default=0) :]
    } or {0}
    views = library.views_of(source)
    with suppress(Unavailable):
        latest_versions = {view.name: store.versions(view_id(view))[:1] for view in views}
        return [
            name
            for name, versions in latest_versions.items()
            if versions and versions[0].snapshot not in current_snapshot_ids
        ]
    return []


def read_online_features(
    platform: Platform,
    plan: ServicePlan,
    rows: Sequence[Mapping[str, Any]],
    query_time: int | None,
    explain: bool,
) -> list[OnlineValues]:
    """Reads the rows' online features. Falls back to the lake for historical timestamps."""
    check_online_stores(platform)
    read_plan = plan if query_time is None else replace(plan, clock="replay")
    timestamp = platform.clock.now() if query_time is None else query_time
    clock, freshness = platform.clock, LatestFreshness(Freshness(read_freshness(platform.home)))
    is_known = all(view_id(each.view) in freshness.value.views for each in plan.views)
    store = platform.online().reads
    reader = FeatureReader(
        read_plan, store, cache_us=0, clock=clock, is_checked=is_known, freshness=freshness
    )
    reader.set_mask(read_pending(platform.home).mask())
    shape = request_shape(plan)
    names = [*plan.key_columns, *plan.request_columns, *plan.optional_columns]
    full_rows = [{name: row.get(name) for name in names} for row in rows]
    check = FreshnessCheck(read_plan, reader, freshness, clock)
    served = [*check.read(full_rows, [timestamp] * len(rows))]
    if query_time is not None and (
        any(row.reason or not _has_all_views(plan, row) for row in served)
        or _is_superseded(platform, plan, query_time)
    ):
        wait_for_erasures(platform.home)
        return _read_offline(
            platform.lake(), platform.clock, plan, shape, full_rows, query_time, explain
        )
    return [_online_values(shape, row, row.at if explain else None) for row in served]


def _online_values(
    shape: RequestShape, served_row: Served, explained_at: int | None
) -> OnlineValues:
    states = dict(zip(shape.outputs, served_row.states, strict=True))
    result: OnlineValues = {"values": shape.named(served_row.values), "states": states}
    if {*served_row.substitutes} - {"none"}:
        block = ServedBlock.from_rows([served_row])
        result["degradation"] = compute_degradation(shape.outputs, block).data()
    if explained_at is not None:
        result["provenance"] = provenance(shape, served_row, explained_at)
    return result


def unmaterialized_views(store: OnlineStore, plan: ServicePlan) -> list[str]:
    """Lists a service's views that have no online version. Returns [] if the store is down."""
    views = {view.view.name: view_id(view.view) for view in plan.views}
    with suppress(Unavailable):
        return [name for name, version in views.items() if not store.versions(version)]
    return []


def stale_service_warnings(platform: Platform, service: str) -> list[Finding]:
    """Returns warnings for a service's online views whose data is older than their windows."""
    library, warnings = platform.library(), list[Finding]()
    with suppress(NotFound, Unavailable):  # a model may outlive its service; the store may be down
        views = {view_id(each.view): each.view for each in resolve(library, service).views}
        events = NewestEvents(platform.home.run / "newest-events", platform.lake)
        for name, view in views.items():
            for version in platform.online().versions(name)[:1]:
                warnings += stale_data_warnings(
                    library, view, events, version, platform.clock.now()
                )
    return warnings


def flush_to_lake(platform: Installation, library: Library) -> dict[str, int]:
    """Flushes the streams and the prediction log to the lake.

    Returns the row count per stream or table. Does nothing if the platform is not running.
    """
    cluster = platform.cluster()
    if cluster is None:
        return {}
    from tondo.serving.on_ray import flush_predictions, quiet_serve_logs

    ray = connect(cluster)
    quiet_serve_logs()
    flush_predictions(platform.settings.serving.places)
    calls = dict.fromkeys(prediction_writers(ray), remote_call("commit"))
    for source in library.sources():
        calls |= dict.fromkeys(stream_actor_names(source), remote_call("land"))
    results = ActorCaller(platform, cluster).call_each(calls)
    return {name: _row_count(result) for name, result in zip(calls, results, strict=True)}


def prediction_writers(ray: Any) -> list[str]:
    """Returns the names of the actors that commit predictions, one per spool disk."""
    return sorted(
        {
            PREDICTION_WRITER_NAME,
            *(n for n in actor_names(ray) if n.startswith(PREDICTION_WRITER_NAME)),
        }
    )


def land_stream(platform: Platform, source: Source) -> None:
    """Commits the events in a source's log to the lake, if the source has a stream."""
    cluster = platform.cluster()
    if cluster is None:
        _flush_stream_locally(platform, source)
    elif source.stream is not None:
        ActorCaller(platform, cluster).call_all(stream_actor_names(source), "land")


def _flush_stream(actors: ActorCaller, source: Source) -> int | None:
    """Flushes a source's stream to the lake and returns its watermark (UTC µs)."""
    if source.stream is None:
        return None
    workers = stream_actor_names(source)
    if source.topic is None:
        watermarks = actors.call_all([EVENT_WRITER_NAME], "settled", source.name)
    else:
        watermarks = actors.call_all(workers, "settled")
    actors.call_all(workers, "land")
    return int(min(watermarks))


def _start_heads_on_cluster(actors: ActorCaller, view: FeatureView, version: Version) -> None:
    names = [stream_actor_name(str(view.source.stream), p) for p in range(version.partitions)]
    actors.call_all(names, "start_head", asdict(version))


def _local_processors(platform: Platform, source: Source) -> Generator[tuple[StreamProcessor, int]]:
    """Yields a source's in-process stream processors, or nothing if its stream has no state."""
    if source.stream is None:
        return
    offsets = (platform.snapshots(source.stream, p).offset() for p in range(source.partitions))
    if (platform.home.stream / source.stream).exists() or any(offsets):
        yield from open_local_processors(platform, source)


def _start_heads_locally(platform: Platform, source: Source, version: Version) -> None:
    with _LOCAL_STREAMS_LOCK, closing(_local_processors(platform, source)) as processors:
        for processor, _ in processors:
            processor.start_head(version)


def _flush_stream_locally(platform: Platform, source: Source) -> None:
    with _LOCAL_STREAMS_LOCK, closing(_local_processors(platform, source)) as processors:
        for processor, end_offset in processors:
            processor.catch_up(end_offset, 0, wait=False)
            processor.land()


def _row_count(result: Mapping[str, Any] | int) -> int:
    if isinstance(result, int):
        return result
    return sum(value for value in result.values() if isinstance(value, int))


def _is_superseded(platform: OnlineStores, plan: ServicePlan, query_time: int) -> bool:
    """Whether a time is before a view's cutoff. The previous version lacks later loads."""
    store = platform.online()
    return any(
        query_time < version.cut
        for view_plan in plan.views
        for version in store.versions(view_id(view_plan.view))[:1]
    )


def _has_all_views(plan: ServicePlan, served_row: Served) -> bool:
    """Checks whether all of the plan's views were read successfully.

    A view counts as failed if all of its features are in the error state.
    """
    states = defaultdict[str, set[str]](set)
    for output, state in zip(plan.outputs, served_row.states, strict=True):
        states[output.view].add(state)
    roles = [view.role for view in plan.views]
    if any(role not in states for role in roles):
        return "error" not in served_row.states
    return not any(states[role] == {"error"} for role in roles)


def _read_offline(
    lake: MaintainedLake,
    clock: Clock,
    plan: ServicePlan,
    shape: RequestShape,
    rows: Sequence[dict[str, Any]],
    query_time: int,
    explain: bool,
) -> list[OnlineValues]:
    """Recomputes the feature values for ``query_time`` from the lake."""
    snapshots = resolve_snapshots(plan, lake)
    store = LakeReads(plan, lake, snapshots, query_time)
    reader = FeatureReader(replace(plan, delay=0), store, cache_us=0, clock=clock)  # it is applied
    served = [
        replace(row, positions={}, tiers={}) for row in reader.read(rows, [query_time] * len(rows))
    ]
    if store.failure is not None:
        raise store.failure
    results = [_online_values(shape, row, query_time if explain else None) for row in served]
    for result in results if explain else ():
        result["offline"] = {"snapshots": dict(snapshots)}
    return results
