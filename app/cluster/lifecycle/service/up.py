"""``tondo up`` and ``tondo restart``: start Ray, the control actor and Serve."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from uuid import uuid4

from tondo.app.access.keys import ensure_operator_key
from tondo.app.cluster.lifecycle.service.control_factory import load_control_plane
from tondo.app.cluster.lifecycle.service.down import tear_down_cluster
from tondo.app.cluster.lifecycle.service.head import (
    await_head,
    client_environment,
    ensure_token,
    is_starting,
    start_head,
)
from tondo.app.cluster.lifecycle.service.ports import check_ports
from tondo.app.cluster.lifecycle.service.tls import (
    check_cluster_tls,
    check_running_tls,
    prepare_tls,
    with_required_tls,
)
from tondo.app.errors import Conflict, TondoError, Unavailable
from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_attempt
from tondo.app.installation.cluster import (
    NAMESPACE,
    Cluster,
    connect,
    haproxy_binary,
    read_cluster,
    running_cluster,
    silence_ray_logs,
    write_cluster,
)
from tondo.app.installation.compose import Platform
from tondo.app.installation.generated_tls import trust_hint
from tondo.app.installation.home import Home
from tondo.app.installation.libraries import missing_client_errors
from tondo.app.installation.log_files import local_log_folder
from tondo.app.installation.other_nodes import (
    announce_cluster,
    has_home,
    home_ownership_lock,
    home_placement,
    sync_home,
)
from tondo.app.installation.private_files import require_private_files
from tondo.app.installation.settings import (
    Settings,
    format_overrides,
    reload_settings,
    single_node_settings,
)
from tondo.app.installation.store_owner import check_online_stores, claim_online_stores
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.tls import local_url, public_url
from tondo.app.version import RELEASE
from tondo.features.system.progress import ProgressCallback
from tondo.features.system.ray_internals.connection import disconnect
from tondo.features.system.ray_sessions import protect_session
from tondo.training.gallery.lock import WriterLock

StartHook = Callable[[Platform, Cluster], None]
NOTHING_TO_DO = "nothing to do"
_STEP_COUNT = 4
_CONTROL_START_TIMEOUT_S = 60.0


def up(
    platform: Platform,
    address: str | None,
    report: ProgressCallback,
    also: StartHook | None = None,
    alongside: StartHook | None = None,
) -> str:
    """Starts any processes that are not running, then calls ``also``; returns a summary.

    ``alongside`` deploys applications that start together with the predictors, and must not wait.

    Raises SettingsError if a client library is missing, Conflict if a port is in use, and
    Unavailable if a component fails to start. On failure, a cluster that Tondo started is shut
    down.
    """
    require_private_files(platform.settings)
    with lifecycle_lock(platform.home, "tondo up"):
        cluster = running_cluster(platform.home.cluster)
        no_client = next(missing_client_errors(platform.settings), None)
        if no_client and not (cluster and _is_fully_up(platform.home, platform.settings, cluster)):
            raise no_client  # before the next steps open the stores
        platform.require_primary()
        is_managed = cluster.is_managed if cluster else not address
        if cluster and is_managed:
            check_running_tls(platform.settings)
        else:
            platform = with_required_tls(platform, is_cluster=not is_managed)
        if is_managed:
            _check_single_machine(platform.settings)
        else:
            prepare_tls(platform.settings.tls, is_cluster=True)
        if platform.home.copied.exists() or not platform.home.keys.exists():
            _take_over_home(platform, address)
        claim_online_stores(platform)  # after a takeover, which brings the installation's id
        ensure_operator_key(platform.keys(), platform.home.operator_key)
        cluster = running_cluster(platform.home.cluster)
        if cluster is not None and _is_fully_up(platform.home, platform.settings, cluster):
            return f"{NOTHING_TO_DO}: {_describe_endpoints(platform.settings, cluster)}"
        start_time, is_new = time.monotonic(), cluster is None
        if cluster is None or not cluster.is_managed:  # Ray may have restarted since it was joined
            address = address or (cluster.address if cluster else None)
            cluster = (
                _join_cluster(platform, address) if address else _start_cluster(platform, report)
            )
        try:
            with _audit(platform, "start"):
                _bring_up(platform, cluster, report, alongside, is_new=is_new)
                if also is not None:
                    also(platform, cluster)
        except BaseException:
            if cluster.is_managed:
                with suppress(Exception):  # Ctrl-C while importing Ray breaks later imports
                    disconnect()
                tear_down_cluster(platform.home, cluster)
            raise
        endpoints = _describe_endpoints(platform.settings, cluster)
        return f"up in {time.monotonic() - start_time:.1f} s: {endpoints}"


def restart(platform: Platform, report: ProgressCallback, also: StartHook) -> str:
    """Replaces every process except Ray's without interrupting predictions; returns a summary.

    ``also`` is called last. Raises Unavailable if the platform is down, and Conflict if this
    release needs a different Ray version.
    """
    cluster = platform.cluster()
    if cluster is None:
        raise Unavailable("the platform is not running", "Start it: tondo up")
    with lifecycle_lock(platform.home, "tondo restart"):
        ray = connect(cluster)
        platform, cluster, changes = _reload_settings(platform, cluster)
        platform.require_primary()  # otherwise it could stop everything, but start nothing
        check_online_stores(platform)
        from tondo.app.cluster.lifecycle.service.loop.on_ray import prepare_restart

        with _audit(platform, "restart"):
            prepare_restart(ray, platform)
            _bring_up(platform, cluster, report)
            also(platform, cluster)
    return f"restarted: predictions at {public_url(platform.settings)}{changes}"


def _check_single_machine(settings: Settings) -> None:
    """Raises Unavailable if the settings need more than the one machine that Tondo starts."""
    if settings.serving.reserved_nodes:
        raise Unavailable(
            "serving.reserved_nodes is set, but the platform runs on a single machine",
            'Remove the setting. To give tier 1 its own replicas, set serving.own_tiers: "1".',
        )
    if settings.serving.reserved_pool:
        raise Unavailable(
            "serving.reserved_pool is set, but the platform runs on a single machine",
            "Remove the setting.",
        )


def _reload_settings(platform: Platform, cluster: Cluster) -> tuple[Platform, Cluster, str]:
    """Reloads the settings; returns the updated platform and cluster, and a change summary."""
    file = Path(platform.config) if platform.config else None
    settings, applied_names, deferred_names = reload_settings(platform.settings, file)
    require_private_files(settings)
    check_running_tls(settings)
    if cluster.is_managed:
        _check_single_machine(settings)
    lines = [f"applied: {', '.join(applied_names)}"] if applied_names else []
    if deferred_names:
        lines.append(f"takes effect after tondo down and tondo up: {', '.join(deferred_names)}")
    cluster = replace(cluster, settings=settings.model_dump(mode="json"), config=platform.config)
    write_cluster(platform.home.cluster, cluster)
    return replace(platform, settings=settings), cluster, "".join(f"\n{line}" for line in lines)


@contextmanager
def lifecycle_lock(home: Home, command: str) -> Iterator[None]:
    """Acquires the lock that prevents concurrent starts, restarts and erasures.

    Raises Conflict if another command holds it.
    """
    home.make()
    lock = WriterLock(home.run / "up.lock", command)
    try:
        yield
    finally:
        lock.release()


def _take_over_home(platform: Installation, address: str | None) -> None:
    """Restores a failed node's home from its standby copy, if the settings provide for one."""
    # Imported late, because Ray cannot start until this module has loaded.
    from tondo.app.cluster.backup import is_standby_enabled, promote_to_primary

    if is_standby_enabled(platform.settings):
        if address:
            _check_home_node(platform.home, _new_cluster(platform, address))
            sync_home(platform.home)
        promote_to_primary(platform.home, platform.settings)


def connect_on_head(platform: Platform, address: str) -> None:
    """Connects to a Ray cluster. Raises a TondoError if the platform could not start here."""
    if missing_client := next(missing_client_errors(platform.settings), None):
        raise missing_client
    require_private_files(platform.settings)
    platform = with_required_tls(platform, is_cluster=True)
    prepare_tls(platform.settings.tls, is_cluster=True)
    cluster = _new_cluster(platform, address)
    _check_home_node(platform.home, cluster)
    check_cluster_tls(platform.settings.tls, cluster)


def _check_home_node(home: Home, cluster: Cluster) -> None:
    """Raises Conflict if the home directory is stored on a different node."""
    connect(cluster)
    if not has_home(home):
        raise Conflict(
            "this machine is not the Ray head node, which stores the platform's files",
            "Run tondo up on the head node, or set TONDO_HOME to a folder that all nodes share.",
        )


def _start_cluster(platform: Installation, report_progress: ProgressCallback) -> Cluster:
    old_cluster = read_cluster(platform.home.cluster)
    if old_cluster is not None and old_cluster.is_managed:
        # Processes left over from a crashed cluster may still hold its ports.
        tear_down_cluster(platform.home, old_cluster)
    prepare_tls(platform.settings.tls, is_cluster=False)
    check_ports(platform.settings)
    report_progress("starting Ray", 0, _STEP_COUNT)
    ensure_token()
    cluster = _new_cluster(platform, f"127.0.0.1:{platform.settings.ray.port}")
    try:
        head = start_head(platform, cluster.id)
        cluster = replace(cluster, pid=head.pid, started_at=head.create_time())
        # Recorded before it is up, so that `down` finds it even if this process dies.
        write_cluster(platform.home.cluster, cluster)
    except BaseException:
        tear_down_cluster(platform.home, cluster)
        raise
    return cluster


def _join_cluster(platform: Installation, address: str) -> Cluster:
    from tondo.app.cluster.backup import is_standby_enabled

    cluster, has_standby = _new_cluster(platform, address), is_standby_enabled(platform.settings)
    if has_standby:
        _check_home_node(platform.home, cluster)
    check_cluster_tls(platform.settings.tls, cluster)
    check_nodes(platform.settings, len([n for n in connect(cluster).nodes() if n["Alive"]]))
    with home_ownership_lock(platform.home):
        if has_standby:  # without object storage, all nodes share the home
            announce_cluster(cluster.id)
        write_cluster(platform.home.cluster, cluster)
        platform.home.copied.unlink(missing_ok=True)
    return cluster


def check_nodes(settings: Settings, node_count: int) -> None:
    """Raises Conflict if a multi-node cluster would store state on a single node's disk."""
    local_settings = single_node_settings(settings)
    if node_count > 1 and local_settings:
        raise Conflict(
            f"the cluster has {node_count} nodes, but {', '.join(local_settings)} "
            f"{'keep' if len(local_settings) > 1 else 'keeps'} state on a single node's disk",
            "Use server backends for online.store and stream.log, and set stream.checkpoint_dir "
            "to a node-local folder. Alternatively, join a single-node cluster.",
        )


def _new_cluster(platform: Installation, address: str) -> Cluster:
    settings = platform.settings
    return Cluster(
        id=uuid4().hex[:8],
        address=address,
        dashboard=f"http://127.0.0.1:{settings.dashboard.port}",
        home=str(settings.home),
        settings=settings.model_dump(mode="json"),
        environment=client_environment(),
        http=local_url(settings),
        haproxy=haproxy_binary() is not None,
        config=platform.config,
    )


def _bring_up(
    platform: Platform,
    cluster: Cluster,
    report_progress: ProgressCallback,
    alongside: StartHook | None = None,
    *,
    is_new: bool = False,
) -> None:
    """Starts the control actor and the predictors on a cluster; the control loop starts the rest.

    ``is_new`` means that this command launched the head.
    Raises Unavailable if one of them does not start.
    """
    # Imported while the head starts, which keeps only one core busy.
    silence_ray_logs()
    from tondo.actors.control.loop import start_control
    from tondo.app.cluster.lifecycle.service.loop.on_ray import deploy_serving, start_serve
    from tondo.app.governance.audit import checkpoint_audit_logs

    if cluster.is_managed and (is_new or is_starting(platform.home.ray_log, cluster)):
        await_head(platform.home.ray_log, cluster)
    report_progress("connecting", 1, _STEP_COUNT)
    ray = connect(cluster)
    protect_session(local_log_folder().parent)  # Ray may have started without `tondo env`
    report_progress("starting the control actor", 2, _STEP_COUNT)
    _migrate_stores(platform)
    plane_factory = partial(load_control_plane, cluster.home)
    interval_s, placement = platform.settings.control.interval_s, home_placement(platform.home)
    actor = start_control(plane_factory, RELEASE, interval_s=interval_s, placed=placement)
    start_serve(platform.home, platform.settings)  # while the actor starts
    try:
        ray.get(actor.status.remote(), timeout=_CONTROL_START_TIMEOUT_S)
    except Exception as error:
        cause = getattr(error, "cause", None)
        if isinstance(cause, TondoError):
            raise cause from error
        lines = str(error).strip().splitlines() or [type(error).__name__]
        message = f"the control actor did not start: {lines[-1]}"
        raise Unavailable(message, "Run the command again with --debug.") from error
    checkpoint_audit_logs(platform)
    report_progress("starting the predictors", 3, _STEP_COUNT)
    if alongside is not None:
        alongside(platform, cluster)
    deploy_serving(platform, cluster)
    ray.get(actor.wake.remote())
    report_progress("done", _STEP_COUNT, _STEP_COUNT)


def _audit(platform: Platform, action: str) -> AbstractContextManager[object]:
    settings = format_overrides(platform.settings)
    return audit_attempt(platform, PLATFORM_KIND, "settings", action, settings)


def _migrate_stores(platform: Platform) -> None:
    """Migrates stores created by earlier releases.

    This runs before the control actor starts, because it could exceed the actor's startup timeout.
    """
    from tondo.app.installation.standing_erasures import follow_definitions  # slow to import

    with (
        suppress(Conflict),  # the actor is already running
        platform.catalog_writer("tondo up"),
        platform.gallery_writer("tondo up"),
    ):
        pass
    for folder in platform.home.snapshots.glob("*/*"):
        platform.snapshots(folder.parent.name, int(folder.name))  # moves them to the storage
    platform.lake_location.keyring.own_secret()  # so that all nodes have it before any erasure
    with suppress(Unavailable):  # the platform serves without its lake
        follow_definitions(platform)


def _is_fully_up(home: Home, settings: Settings, cluster: Cluster) -> bool:
    """Returns whether the control actor and Serve are both running."""
    from tondo.actors.control.loop import ACTOR_NAME
    from tondo.app.cluster.lifecycle.service.loop.on_ray import is_serving_up

    if cluster.is_managed and is_starting(home.ray_log, cluster):
        return False  # the `up` that started it was killed
    try:
        connect(cluster).get_actor(ACTOR_NAME, namespace=NAMESPACE)
    except ValueError:
        return False
    return is_serving_up(settings.serving.places)


def _describe_endpoints(settings: Settings, cluster: Cluster) -> str:
    warning = " (without HAProxy: slower, and failed requests are not retried)"
    suffix = "" if cluster.haproxy else warning
    url = public_url(settings) if settings.tls.certificate_file else cluster.http
    if hint := trust_hint(settings):
        suffix += f"\n{hint}"
    return f"predictions at {url}, dashboard at {cluster.dashboard}{suffix}"
