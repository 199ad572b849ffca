"""``tondo status``: the live process table, which works even if parts of the platform fail."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Any

from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.served_models import deployed_models, served_models
from tondo.app.cluster.lifecycle import cluster_processes, total_private_memory
from tondo.app.data.features import placement_problems
from tondo.app.data.streams import StreamWorkerHealth, report_held_views
from tondo.app.errors import DamagedData
from tondo.app.installation.cluster import NAMESPACE, Cluster, connect, read_cluster
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.other_nodes import nodes_without_home
from tondo.app.installation.services import Service, enabled_services, running_services
from tondo.app.installation.settings import Settings
from tondo.app.monitoring.diagnostics.results.status import DRAINING_PREFIX, ProcessStatus
from tondo.app.monitoring.diagnostics.service.next_step import views_to_materialize
from tondo.app.serving.deployments import not_serving_reason
from tondo.features.definitions.library import Library
from tondo.serving.arms.split import CURRENT_ARM
from tondo.serving.capacity.dedicated_replicas import DedicatedAppStatus
from tondo.serving.models.desired import load_state

_TIMEOUT_S = 10.0
UP, DOWN = "up", "down"
JOB_SUBJECT_PREFIX = "jobs/"
"""Subject prefix for Ray jobs."""
API_APP_NAME = "tondo-api"
"""The name of the control API's Serve application."""


@dataclass(frozen=True, slots=True)
class StatusRow:
    """The desired and actual state of a process or deployment, and why they differ.

    ``subject`` identifies the owning resource for access control (see ``ownership``). It is empty
    for components shared by all projects.
    """

    process: str
    desired: str
    running: str
    why: str = ""
    subject: str = field(default="", compare=False)

    def data(self) -> ProcessStatus:
        """Returns the row as a JSON-serializable dict."""
        return {
            "process": self.process,
            "desired": self.desired,
            "running": self.running,
            "why": self.why,
        }


@dataclass(frozen=True, slots=True)
class ClusterSnapshot:
    """A snapshot of the cluster: actors, the control loop, Serve and running jobs.

    ``streams`` holds the health of each worker that responded. ``serving`` maps each shared pool to
    its state and replica count. ``own`` holds the dedicated replicas, ``api`` the control API's
    state, and ``apart`` the nodes without the shared home. ``services`` lists the running optional
    services, or is None if unknown.
    """

    actors: Mapping[str, str]
    streams: Mapping[str, StreamWorkerHealth]
    control: Mapping[str, Any]
    serving: Mapping[int, tuple[str, int | None]]
    jobs: tuple[str, ...]
    own: Mapping[str, DedicatedAppStatus] = field(default_factory=dict)
    api: str = ""
    apart: frozenset[str] = frozenset()
    services: Collection[Service] | None = ()


def status(platform: Platform) -> list[StatusRow]:
    """Returns the status of every process and deployment, even if the cluster is unreachable."""
    cluster = read_cluster(platform.home.cluster)
    with platform.catalog() as catalog:
        deployments = catalog.list("Deployment")
        families = {each.resource.spec["family"] for each in deployments}
        stored = (catalog.find("ModelFamily", family) for family in families)
        services = {each.resource.spec["service"] for each in stored if each}
    view_rows = [*_unmaterialized_view_rows(platform, services), *_placement_rows(platform)]
    snapshot = (
        _query_with_timeout(platform.home, platform.settings, cluster)
        if cluster and cluster.is_alive()
        else None
    )
    if not isinstance(snapshot, ClusterSnapshot):
        reason = "the platform is not running; start it: tondo up"
        deployment_rows = (
            replace(_deployment_row(each), running=DOWN, why=reason) for each in deployments
        )
        return [_ray_down_row(cluster, snapshot), *deployment_rows, *view_rows]
    assert cluster is not None
    snapshot = replace(snapshot, streams=report_held_views(platform, snapshot.streams))
    return [
        _ray_row(cluster),
        _control_row(snapshot),
        *_serving_rows(platform.settings, snapshot),
        *_dedicated_rows(platform.settings, snapshot, deployments),
        *_api_rows(platform.settings, snapshot),
        *_service_rows(platform.home, snapshot),
        *_actor_rows(platform.settings, platform.library(), snapshot),
        *(
            StatusRow(job, "running", "running", subject=f"{JOB_SUBJECT_PREFIX}{job}")
            for job in snapshot.jobs
        ),
        *map(_deployment_row, deployments),
        *_draining_rows(platform.home, deployments),
        *view_rows,
    ]


def _ray_down_row(cluster: Cluster | None, problem: str | None) -> StatusRow:
    if cluster is None:
        return StatusRow("ray", DOWN, DOWN)
    if problem is None:
        return StatusRow("ray", UP, DOWN, "the head process has exited; restart it: tondo up")
    return StatusRow("ray", UP, "not answering", problem)


def _query_with_timeout(home: Home, settings: Settings, cluster: Cluster) -> ClusterSnapshot | str:
    """Returns a cluster snapshot, or an error message if the query fails or times out.

    The timeout is needed because Ray hangs when the head is dead.
    """
    results: SimpleQueue[ClusterSnapshot | str] = SimpleQueue()

    def query() -> None:
        try:
            results.put(_query_cluster(home, settings, cluster))
        except Exception as error:
            results.put(f"{type(error).__name__}: {error}".splitlines()[0])

    # A daemon thread, so that this process can exit while Ray is still waiting.
    Thread(target=query, daemon=True).start()
    try:
        return results.get(timeout=3 * _TIMEOUT_S)
    except Empty:
        return f"no response from {cluster.address} in {3 * _TIMEOUT_S:g} s"


def _query_cluster(home: Home, settings: Settings, cluster: Cluster) -> ClusterSnapshot:
    from tondo.actors.control.loop import ACTOR_NAME
    from tondo.app.data.streams import worker_health
    from tondo.app.installation.actor_names import STREAM_ACTOR_PREFIX
    from tondo.app.installation.jobs.ray_jobs import running_jobs
    from tondo.serving.on_ray import app_name, dedicated_app_statuses

    ray = connect(cluster)
    actor_states = _actor_states(cluster)
    control_status: Mapping[str, Any] = {}
    if ACTOR_NAME in actor_states:
        try:
            actor = ray.get_actor(ACTOR_NAME, namespace=NAMESPACE)
            control_status = ray.get(actor.status.remote(), timeout=_TIMEOUT_S)
        except Exception as error:
            control_status = {"failure": f"{type(error).__name__}: {error}".splitlines()[0]}
    stream_workers = [
        n
        for n, state in actor_states.items()
        if n.startswith(f"{STREAM_ACTOR_PREFIX}:") and state == "ALIVE"
    ]
    return ClusterSnapshot(
        actor_states,
        worker_health(stream_workers, _TIMEOUT_S),
        control_status,
        {tier: _serve_state(app_name(tier)) for tier in settings.serving.places},
        _query_or_default(partial(running_jobs, cluster), ()),
        _query_or_default(dedicated_app_statuses, {}),  # the rows of the shared replicas report it
        _serve_state(API_APP_NAME)[0],
        frozenset(nodes_without_home(home)),
        _query_or_default(running_services, None),
    )


def _query_or_default[T](query: Callable[[], T], default: T) -> T:
    """Returns the result of a query, or a default if it fails."""
    try:
        return query()
    except Exception:
        return default


def _actor_states(cluster: Cluster) -> dict[str, str]:
    from tondo.features.system.ray_internals.dashboard import list_actors

    # Without an address Ray queries the cluster that was started last on this machine.
    actors = list_actors(cluster.dashboard, limit=1_000)
    tondo_actors = [a for a in actors if a.name and a.ray_namespace == NAMESPACE]
    # If two actors share a name, the live one wins.
    return {a.name: a.state for a in sorted(tondo_actors, key=lambda a: a.state != "DEAD")}


def _serve_state(application: str) -> tuple[str, int | None]:
    """Returns a Serve application's state and its number of running predictor replicas."""
    from ray import serve

    from tondo.serving.on_ray import DEPLOYMENT_NAME

    try:
        details = serve.status().applications.get(application)
    except Exception as error:
        return f"Serve is not responding: {type(error).__name__}", None
    if details is None:
        return "the application is not deployed", None
    predictor = details.deployments.get(DEPLOYMENT_NAME)
    return details.status.value, predictor.replica_states.get("RUNNING", 0) if predictor else 0


def _ray_row(cluster: Cluster) -> StatusRow:
    if not cluster.is_managed:
        return StatusRow("ray", UP, UP, f"joined at {cluster.address}")
    processes = cluster_processes(cluster)
    memory_mib = total_private_memory(processes) / 2**20
    return StatusRow(
        "ray", UP, UP, f"{len(processes)} processes, {memory_mib:,.0f} MiB, {cluster.address}"
    )


def _control_row(snapshot: ClusterSnapshot) -> StatusRow:
    control_status = snapshot.control
    if not control_status:
        return StatusRow("tondo:control", UP, DOWN, "restart it: tondo up")
    if "failure" in control_status:
        return StatusRow("tondo:control", UP, "not answering", control_status["failure"])
    counts = f"{control_status['steps']} steps, {control_status['failures']} failed"
    last_failure = (
        f"; last: {control_status['last_failure']}" if control_status["last_failure"] else ""
    )
    return StatusRow("tondo:control", UP, UP, counts + last_failure)


def _serving_rows(settings: Settings, snapshot: ClusterSnapshot) -> Iterator[StatusRow]:
    min_replicas, max_replicas = settings.min_replicas, settings.serving.replica_limit
    desired_replicas = _format_range(min_replicas, max_replicas)
    for tier, (state, running_replicas) in snapshot.serving.items():
        name = f"predictor replicas, tier {tier}" if tier else "predictor replicas"
        reason = (
            ""
            if running_replicas is not None and min_replicas <= running_replicas <= max_replicas
            else state
        )
        yield StatusRow(
            name,
            desired_replicas,
            "-" if running_replicas is None else str(running_replicas),
            reason,
        )


def _dedicated_rows(
    settings: Settings, snapshot: ClusterSnapshot, deployments: Sequence[StoredResource]
) -> Iterator[StatusRow]:
    """Yields a row for each model that has dedicated replicas or is scaled to zero."""
    resources = (each.resource for each in deployments)
    models = deployed_models(r for r in resources if r.spec.get("replicas", "shared") != "shared")
    specs = {model: spec for model, (_, spec) in models.items()}
    limits = {m: spec.replica_limits for m, spec in specs.items() if spec.min_replicas == 0}
    limits |= {model: app.limits for model, app in snapshot.own.items() if app.is_configured}
    for model in sorted(limits):
        minimum, maximum = limits[model].minimum, limits[model].maximum
        if minimum is None or maximum is None:
            minimum, maximum = settings.min_replicas, settings.serving.replica_limit
        app, notes = snapshot.own.get(model), []
        if app and not max(minimum, 1) <= app.running <= maximum:
            notes += [app.state, app.needs.describe()]
        if app and model in specs and specs[model].needs_gpu:
            if not app.running:
                notes += ["waiting for a GPU", "served on shared CPUs" if minimum else ""]
        elif app and not app.is_asked:
            notes.append("served by the shared replicas")
        yield StatusRow(
            f"predictor replicas, {model}",
            _format_range(minimum, maximum),
            str(app.running if app else 0),
            "; ".join(filter(None, notes)),
            f"models/{model}",
        )


def _format_range(minimum: int, maximum: int) -> str:
    return str(minimum) if minimum == maximum else f"{minimum} to {maximum}"


def _api_rows(settings: Settings, snapshot: ClusterSnapshot) -> list[StatusRow]:
    if settings.http.api == "off":
        return []
    is_up = snapshot.api == "RUNNING"
    return [
        StatusRow("control API", UP, UP if is_up else DOWN, "" if is_up else snapshot.api.lower())
    ]


def _service_rows(home: Home, snapshot: ClusterSnapshot) -> Iterator[StatusRow]:
    try:
        services = enabled_services(home)
    except DamagedData as error:
        yield StatusRow("optional services", UP, "-", f"{error.what}. {error.hint}")
        return
    for service in services:
        if snapshot.services is None:
            yield StatusRow(service.title, UP, "-", "Serve is not responding")
        elif service in snapshot.services:
            yield StatusRow(service.title, UP, UP)
        else:
            yield StatusRow(service.title, UP, DOWN, f"start it: {service.command} start")


def _actor_rows(settings: Settings, library: Library, snapshot: ClusterSnapshot) -> list[StatusRow]:
    from tondo.app.cluster.lifecycle import desired_actors
    from tondo.app.installation.actor_names import stream_actor_names

    stream_subjects = {
        name: f"streams/{s.stream}" for s in library.sources() for name in stream_actor_names(s)
    }
    rows, cache_count = [], settings.online.cache_actors
    for name in sorted(desired_actors(library, cache_count, snapshot.apart)):
        state = snapshot.actors.get(name, "DEAD")
        is_up = state == "ALIVE"
        reason = _format_worker_health(snapshot.streams.get(name)) if is_up else state.lower()
        rows.append(
            StatusRow(name, UP, UP if is_up else DOWN, reason, stream_subjects.get(name, ""))
        )
    return rows


def _format_worker_health(health: StreamWorkerHealth | None) -> str:
    """Formats a stream worker's health as a one-line summary."""
    if health is None:
        return ""
    parts = [f"{health['backlog_events']:,} events behind"]
    if health["lag_seconds"]:
        parts.append(f"ingestion lag {health['lag_seconds']:.1f} s")
    if health["quarantined_events"]:
        parts.append(f"{health['quarantined_events']:,} quarantined (see dead letters)")
    if "topic" in health:
        parts += filter(None, [_format_message_counts(health), health["topic"]["alert"]])
    if health.get("is_starting"):
        parts.append("connecting")
    if health["failing"]:
        parts.append(
            f"failing for {health['behind_seconds']:.0f} s: {health['failing'].splitlines()[0]}"
        )
    return "; ".join(parts)


def _format_message_counts(health: StreamWorkerHealth) -> str:
    topic = health["topic"]
    text = (
        f"{topic['messages']:,} messages = {topic['events']:,} events + {topic['tombstones']:,} "
        f"tombstones + {topic['dead_letters']:,} dead letters"
    )
    counts = {"replayed": topic["replayed"], "unread": topic["unread"]}
    details = [f"{count:,} {name}" for name, count in counts.items() if count]
    details += [f"{count:,} without {name}" for name, count in topic["missing"].items()]
    if health["rejected_after_copy"]:
        details.append(f"{health['rejected_after_copy']:,} later rejected as dead letters")
    if health["duplicates"]:
        details.append(f"{health['duplicates']:,} dropped due to a duplicate event_id")
    return f"{text} ({', '.join(details)})" if details else text


def _draining_rows(home: Home, deployments: tuple[StoredResource, ...]) -> list[StatusRow]:
    """Returns rows for models that are still served after their deployment was deleted."""
    state = load_state(home.serving_state)
    deployed_names = served_models(each.resource for each in deployments)
    models = () if state is None else state.models
    draining_versions = {
        m.name: m.version for m in models if m.name not in deployed_names and m.arm == CURRENT_ARM
    }
    return [
        StatusRow(f"{DRAINING_PREFIX}{name}", "-", f"version {version}", subject=f"models/{name}")
        for name, version in draining_versions.items()
    ]


def _deployment_row(deployment: StoredResource) -> StatusRow:
    status, ready_condition = deployment.status, deployment.status.condition("Ready")
    serving_version = status.detail.get("serving")
    unserved_reason = not_serving_reason(status)
    running_label = (
        f"version {serving_version['version']}" if serving_version and not unserved_reason else "-"
    )
    reason = (
        ""
        if status.phase == "Steady"
        else f"{status.phase}: {ready_condition.message if ready_condition else ''}"
    )
    if serving_version and unserved_reason:
        reason = f"{status.phase}: {unserved_reason}"
    address = deployment.resource.address
    return StatusRow(address, _format_reference(deployment), running_label, reason, address)


def _unmaterialized_view_rows(platform: Platform, services: Collection[str]) -> list[StatusRow]:
    """Returns a row for each unmaterialized view of the deployed models' feature services."""
    if not services:
        return []
    library = platform.library()
    views = {
        v for service in services for v in views_to_materialize(platform.online(), library, service)
    }
    addresses = {view: f"FeatureView/{view}" for view in sorted(views)}
    return [
        StatusRow(address, "online", "-", f"tondo features materialize {view}", address)
        for view, address in addresses.items()
    ]


def _placement_rows(platform: Platform) -> Iterator[StatusRow]:
    """Yields a row for each view that has yet to move, and for the first unreachable one."""
    for problem in placement_problems(platform) if platform.settings.online.stores[1:] else ():
        if problem.view:
            address, state = f"FeatureView/{problem.view}", "-" if problem.is_broken else "online"
            yield StatusRow(address, "online", state, f"{problem.message}. {problem.hint}", address)


def _format_reference(deployment: StoredResource) -> str:
    """Formats a deployment's model reference as ``family:3`` or ``family@alias``."""
    family, version = deployment.resource.spec["family"], str(deployment.resource.spec["version"])
    return f"{family}:{version}" if version.isdecimal() else f"{family}@{version.removeprefix('@')}"
