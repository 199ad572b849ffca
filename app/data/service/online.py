"""Materializes views into the online store, and reads online values."""

from __future__ import annotations

import shutil
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from tondo.app.catalog.names import VIEW
from tondo.app.catalog.view_versions import Defined
from tondo.app.data.results.online import MaterializeResult, OnlineValues
from tondo.app.data.service.expired_rows import expired_view_remarks
from tondo.app.data.service.old_data import old_data_remarks
from tondo.app.errors import BadInput, Conflict, NotFound, Unavailable
from tondo.app.installation.actor_names import EVENTS, PREDICTIONS, stream_actor, stream_actors
from tondo.app.installation.cluster import Cluster, actor_names, connect
from tondo.app.installation.compose import Platform
from tondo.app.streams.service.processors import processors_here, running_actor
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.join import read_snapshots
from tondo.features.offline.lake import Lake
from tondo.features.offline.staged_join import Runner
from tondo.features.offline.stored_review import stored_remarks
from tondo.features.offline.text_constants import view_constant_remarks
from tondo.features.online import Served
from tondo.features.online.cell_errors import CellErrors
from tondo.features.online.materialize import events_of_entity, view_id
from tondo.features.online.materialize import materialize as materialize_view
from tondo.features.online.memory import MemoryStore
from tondo.features.online.reader import FeatureReader
from tondo.features.online.store import Cell, Version
from tondo.features.online.tail_cells import tail_cells
from tondo.features.stream.topics.history import wait_for_history
from tondo.features.system.clock import Clock
from tondo.features.system.progress import Advance
from tondo.serving.inputs.plan import RequestShape, provenance, request_shape
from tondo.training.gallery.lock import WriterLock

if TYPE_CHECKING:
    from tondo.features.offline.upkeep import KeptLake
    from tondo.features.online.store import OnlineStore
    from tondo.features.stream.processor import StreamProcessor

_ANSWER_SECONDS, _TOPIC_S = 300.0, 60.0


def bring_online(
    platform: Platform, ref: str, until: int | None, advance: Advance
) -> MaterializeResult:
    """Materializes a view, and its earlier meanings that are still read.

    ``ref`` is its name, or ``name@fingerprint`` for one meaning only. ``until`` is a time (UTC µs),
    by default now, or when the history of its topic is there. Raises NotFound for an unknown name
    or meaning, BadInput for a meaning that has no readers.
    """
    first, *others = _views(platform.defined(), platform.called(VIEW, ref))
    for source in _with_joined(first.source):
        wait_for_history(platform.lake(), source, 0 if platform.cluster() is None else _TOPIC_S)
    cut = platform.clock.now() if until is None else until
    done = materialize(platform, first, cut, advance)
    kept = [materialize(platform, view, cut, advance) for view in others]
    now = platform.clock.now()
    remarks = old_data_remarks(platform.library(), first, platform.lake(), cut, now)
    remarks = [*remarks, *done.get("remarks", ()), *stored_remarks([first], platform.lake())]
    remarks += expired_view_remarks(platform, first, cut)
    remarks += view_constant_remarks(first, platform.lake())
    if kept:
        done["kept"] = list(kept)
    if remarks:
        done["remarks"] = remarks
    return done


def _views(defined: Defined, ref: str) -> list[FeatureView]:
    name, _, fingerprint = ref.partition("@")
    library, kept = defined.library, [v for v in defined.kept_views() if v.name == name]
    if not fingerprint:
        return [library.view(name), *kept]
    library.meaning(name, fingerprint)
    current = [view for view in library.views() if view.name == name]
    if views := [view for view in (*current, *kept) if view.fingerprint == fingerprint]:
        return views
    raise BadInput(
        f"{ref} has no readers",
        "Promote a model version that was trained on it, or pin it in a service.",
    )


def materialize(
    platform: Platform, view: FeatureView, cut: int, advance: Advance
) -> MaterializeResult:
    """Materializes a view as a new online version; its stream's workers fill the heads first.

    The cut never lies after the time of the stream's appender: an event in between would miss both
    tail and head. Without a stream, ``earlierThan`` names the previous version if it had a later
    cut. With a stream, ``leftOut`` counts the rows from files that became available only after the
    cut; the next materialization includes them. Raises Conflict while another process materializes
    the view.
    """
    with alone(platform, view, "materialize") as scratch:
        return _materialize(platform, view, cut, advance, scratch)


@contextmanager
def alone(platform: Platform, view: FeatureView, work: str) -> Iterator[Path]:
    """Locks the materialization of a view: two at once would take the same version number.

    Yields a path for its scratch files, from which those of a killed process are gone. ``work``
    tells online versions from outage snapshots. Raises Conflict.
    """
    place = platform.home.run / work / view_id(view)
    scratch = place.with_name(f"{place.name}.files")
    try:
        lock = WriterLock(place, work)
    except Conflict:
        raise Conflict(
            f"another process is materializing {view_id(view)}", "Try again when it has finished."
        ) from None
    try:
        shutil.rmtree(scratch, ignore_errors=True)
        yield scratch
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
        lock.release()


def _materialize(
    platform: Platform, view: FeatureView, cut: int, advance: Advance, scratch: Path
) -> MaterializeResult:
    store = platform.online()
    before = store.versions(view_id(view))[:1]
    cluster = platform.cluster()
    sources = _with_joined(view.source)
    if cluster is None:
        for processor, end in (each for source in sources for each in _here(platform, source)):
            processor.catch_up(end, 0)
            processor.land()
        start_heads = partial(_start_heads_here, platform, view.source)
    else:
        landed = [_land_stream(cluster, source) for source in sources]
        settled = min((time for time in landed if time is not None), default=cut)
        if cut <= platform.clock.now():
            cut = min(cut, settled)
        start_heads = partial(_start_heads_on, cluster, view)
    errors = CellErrors(view, cut)
    done = materialize_view(
        view,
        platform.lake(),
        store,
        cut,
        now=platform.clock.now(),
        start_heads=start_heads,
        progress=advance,
        run=None if cluster is None else _on_ray(cluster, view, advance),
        scratch=scratch if cluster is None else platform.exchange() or scratch,
        inspect=errors.count,
    )
    version = done.version
    knew_more = [each.number for each in before if cut < each.cut and not version.partitions]
    result: MaterializeResult = {
        "view": version.view,
        "version": version.number,
        "cut": cut,
        "keys": done.keys,
    }
    if remarks := errors.remarks():
        result["remarks"] = remarks
    if knew_more:
        result["earlierThan"] = knew_more[0]
    if done.left_out:
        result["leftOut"] = done.left_out
    return result


def _on_ray(cluster: Cluster, view: FeatureView, advance: Advance) -> Runner:
    """Runs the tasks of a large materialization on the cluster."""
    connect(cluster)
    from tondo.features.on_ray.runner import RayRunner

    return RayRunner(f"materialize:{view.name}", advance)


def to_materialize(platform: Platform, library: Library, source: Source) -> list[str]:
    """The online views that need another materialization to include rows from files.

    Their heads only follow the event log, so that such rows would be missing without notice.
    """
    if source.stream is None:
        return []
    store = platform.online()

    def is_online(view: FeatureView) -> bool:
        try:
            return bool(store.versions(view_id(view)))
        except Unavailable:
            return True  # unknown, so assume that it is

    views = (view for view in library.views() if view.source.name == source.name)
    return [view.name for view in views if is_online(view)]


def outdated_views(platform: Platform, library: Library, source: Source) -> list[str]:
    """The online views of a source without a stream whose table has changed since."""
    if source.stream is not None or source.table not in platform.tables():
        return []
    store, snapshots = platform.online(), platform.lake().history(source.table).snapshots
    loads = [number for number, each in enumerate(snapshots) if each.kind != "compact"]
    current = {each.id for each in snapshots[max(loads, default=0) :]} or {0}
    views = (view for view in library.views() if view.source.name == source.name)
    with suppress(Unavailable):
        latest = {view.name: store.versions(view_id(view))[:1] for view in views}
        return [name for name, one in latest.items() if one and one[0].snapshot not in current]
    return []


def get_online(
    platform: Platform, plan: ServicePlan, row: Mapping[str, Any], q: int | None, explain: bool
) -> OnlineValues:
    """Online values of one row; the offline engine answers for times that are no longer online."""
    read_plan = plan if q is None else replace(plan, clock="replay")
    moment = platform.clock.now() if q is None else q
    reader = FeatureReader(read_plan, platform.online(), cache_us=0, clock=platform.clock)
    shape = request_shape(plan)
    whole = {name: row.get(name) for name in (*plan.key_columns, *plan.request_columns)}
    (served,) = reader.read([whole], [moment])
    if q is not None and not _is_answered(plan, served):
        return _offline(platform.lake(), platform.clock, plan, shape, whole, q, explain)
    answer = _answer(shape, served)
    if explain:
        answer["provenance"] = provenance(shape, served, served.at)
    return answer


def _answer(shape: RequestShape, served: Served) -> OnlineValues:
    states = dict(zip(shape.outputs, served.states, strict=True))
    return {"values": shape.named(served.values), "states": states}


def not_online(online: OnlineStore, plan: ServicePlan) -> list[str]:
    """The names of the service's views without an online version; none if the store is down."""
    store = online
    views = {view.view.name: view_id(view.view) for view in plan.views}
    with suppress(Unavailable):
        return [name for name, version in views.items() if not store.versions(version)]
    return []


def old_data_in(platform: Platform, service: str) -> list[str]:
    """Remarks on the online views of a service whose data is too old for their windows."""
    library, store, remarks = platform.library(), platform.online(), list[str]()
    with suppress(NotFound, Unavailable):  # a model may outlive its service; the store may be down
        views = {view_id(each.view): each.view for each in resolve(library, service).views}
        for name, view in views.items():
            if versions := store.versions(name):
                lake, now = platform.lake(), platform.clock.now()
                remarks += old_data_remarks(library, view, lake, versions[0].cut, now)
    return remarks


def land(platform: Platform, library: Library) -> dict[str, int]:
    """Flushes the streams and the prediction log to the lake; returns rows by stream or table.

    There is nothing to flush while the platform is down.
    """
    from tondo.serving.on_ray import flush_predictions, quiet

    cluster = platform.cluster()
    if cluster is None:
        return {}
    ray = connect(cluster)
    quiet()
    flush_predictions(platform.settings.serving.places)
    workers = dict.fromkeys(name for each in library.sources() for name in stream_actors(each))
    writers = prediction_writers(ray)
    calls = [running_actor(ray, name).commit.remote() for name in writers]
    calls += [running_actor(ray, name).land.remote() for name in workers]
    return {n: _rows(a) for n, a in zip([*writers, *workers], answered(ray, calls), strict=True)}


def prediction_writers(ray: Any) -> list[str]:
    """The actors that commit predictions: one for each disk on which replicas leave them."""
    return sorted({PREDICTIONS, *(n for n in actor_names(ray) if n.startswith(PREDICTIONS))})


def answered(ray: Any, calls: list[Any]) -> list[Any]:
    """Waits for the results of actor calls. Raises Unavailable if one takes too long."""
    from ray.exceptions import GetTimeoutError

    try:
        return list(ray.get(calls, timeout=_ANSWER_SECONDS))
    except GetTimeoutError:
        raise Unavailable(
            f"a worker did not answer in {_ANSWER_SECONDS:g} s", "Run tondo status."
        ) from None


def _with_joined(source: Source) -> list[Source]:
    """A source, after those whose features its rows are joined with."""
    return [*dict.fromkeys(one.view.source for one in source.joined_views), source]


def _land_stream(cluster: Cluster, source: Source) -> int | None:
    """Lands the stream in the lake; returns the time (UTC µs) up to which it is complete."""
    if source.stream is None:
        return None
    ray = connect(cluster)
    workers = [running_actor(ray, name) for name in stream_actors(source)]
    if source.topic is None:
        calls = [running_actor(ray, EVENTS).settled.remote(source.name)]
    else:
        calls = [worker.settled.remote() for worker in workers]
    settled = min(answered(ray, calls))
    answered(ray, [worker.land.remote() for worker in workers])
    return int(settled)


def _start_heads_on(cluster: Cluster, view: FeatureView, version: Version) -> None:
    ray = connect(cluster)
    names = [stream_actor(str(view.source.stream), p) for p in range(version.partitions)]
    answered(ray, [running_actor(ray, n).start_head.remote(asdict(version)) for n in names])


def _here(platform: Platform, source: Source) -> Iterator[tuple[StreamProcessor, int]]:
    """A stream's processors in this process; none if no event was ever processed."""
    if source.stream is None:
        return
    offsets = (platform.snapshots(source.stream, p).offset() for p in range(source.partitions))
    if (platform.home.stream / source.stream).exists() or any(offsets):
        yield from processors_here(platform, source)


def _start_heads_here(platform: Platform, source: Source, version: Version) -> None:
    for processor, _ in _here(platform, source):
        processor.start_head(version)


def _rows(answer: Mapping[str, Any] | int) -> int:
    if isinstance(answer, int):
        return answer
    return sum(value for value in answer.values() if isinstance(value, int))


def _is_answered(plan: ServicePlan, served: Served) -> bool:
    """Whether every view could be read; if not, all features of the view are errors."""
    states = defaultdict[str, set[str]](set)
    for output, state in zip(plan.outputs, served.states, strict=True):
        states[output.view].add(state)
    roles = [view.role for view in plan.views]
    if any(role not in states for role in roles):
        return "error" not in served.states
    return not any(states[role] == {"error"} for role in roles)


def _offline(
    lake: KeptLake,
    clock: Clock,
    plan: ServicePlan,
    shape: RequestShape,
    row: Mapping[str, Any],
    q: int,
    explain: bool,
) -> OnlineValues:
    """The answer of an online store that was materialized at ``q``, computed from the lake."""
    store = MemoryStore()
    snapshots = read_snapshots(plan, lake)
    for version, cells in _tails(plan, lake, snapshots, row, q):
        store.write_tail(version, cells)
        store.publish(version)
    reader = FeatureReader(plan, store, cache_us=0, clock=clock)
    served = replace(reader.read([row], [q])[0], positions={}, tiers={})
    answer = _answer(shape, served)
    if explain:
        answer["provenance"] = provenance(shape, served, q)
        answer["offline"] = {"snapshots": dict(snapshots)}
    return answer


def _tails(
    plan: ServicePlan, lake: Lake, snapshots: Mapping[str, int], row: Mapping[str, Any], q: int
) -> Iterator[tuple[Version, list[Cell]]]:
    """Every view once, with the cells of the row's entities as of ``q``."""
    roles = defaultdict[str, list[ViewPlan]](list)
    for role in plan.views:
        roles[view_id(role.view)].append(role)
    for name, views in roles.items():
        view, snapshot = views[0].view, snapshots[views[0].view.source.table]
        keys = {tuple(row[column] for column in role.key_columns) for role in views}
        events = pa.concat_tables(events_of_entity(view, lake, snapshot, q, key) for key in keys)
        yield Version(name, 1, q, 0, snapshot), list(tail_cells(view, events, q))
