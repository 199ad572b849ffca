"""Implements ``tondo down``, which gracefully stops the processes that ``tondo up`` started."""

from __future__ import annotations

import contextlib
import shutil
import signal
import threading
from collections.abc import Callable

import psutil

from tondo.app.cluster.lifecycle.service.head import haproxy_folder, is_starting
from tondo.app.cluster.lifecycle.service.processes import cluster_processes, terminate_processes
from tondo.app.errors import Unavailable
from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_attempt, flush_audit_log
from tondo.app.installation.cluster import (
    Cluster,
    connect,
    is_same_process,
    read_cluster,
    running_cluster,
)
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.stores.installation import Installation
from tondo.features.system.progress import ProgressCallback
from tondo.features.system.ray_internals.connection import disconnect

_STEP_COUNT = 3
_GRACE_PERIOD_S = 15.0
_POLL_INTERVAL_S = 0.1
_PREDICTION_LOG, _SLO_COUNTS = "the prediction log", "the SLO request counts"


def down(platform: Platform, report: ProgressCallback) -> str:
    """Stops the platform and returns a summary, followed by any warnings.

    Raises Unavailable if some processes cannot be stopped.
    """
    cluster = read_cluster(platform.home.cluster)
    if cluster is None:
        return "nothing to do: the platform is not running"
    try:
        with audit_attempt(platform, PLATFORM_KIND, "processes", "stop", required=False):
            return _stop_platform(platform, cluster, report)
    finally:
        flush_audit_log(platform, is_final=True)


def _stop_platform(platform: Platform, cluster: Cluster, on_progress: ProgressCallback) -> str:
    on_progress("draining in-flight work", 0, _STEP_COUNT)
    is_running = cluster.is_alive() and not is_starting(platform.home.ray_log, cluster)
    warnings = _drain(cluster, platform) if is_running else []
    return "\n".join([_stop_or_detach(platform.home, cluster, on_progress), *warnings])


def _stop_or_detach(home: Home, cluster: Cluster, on_progress: ProgressCallback) -> str:
    """Stops Ray if the platform started it; returns a one-line summary."""
    if not cluster.is_managed:
        home.cluster.unlink(missing_ok=True)
        return f"down: disconnected from the cluster at {cluster.address}; it is still running"
    on_progress("stopping Ray", 1, _STEP_COUNT)
    stopped_count = tear_down_cluster(home, cluster)
    on_progress("done", _STEP_COUNT, _STEP_COUNT)
    return (
        f"down: {stopped_count} processes stopped"
        if stopped_count
        else "nothing to do: the platform had already stopped"
    )


def await_stop(home: Home) -> None:
    """Blocks until SIGTERM, Ctrl-C or ``tondo down``.

    Raises Unavailable if Ray exits unexpectedly, so that a service manager can restart the
    platform.
    """
    disconnect()  # a connected process would be killed together with Ray
    stop_requested = threading.Event()
    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, lambda *_: stop_requested.set())
    while running_cluster(home.cluster) and not stop_requested.wait(1.0):
        pass
    # `tondo down` removes the cluster file once Ray has exited.
    for _ in range(int(_GRACE_PERIOD_S)):
        if not home.cluster.exists() or stop_requested.wait(1.0):
            return
    raise Unavailable("Ray exited unexpectedly", f"See {home.ray_log} for details.")


def _drain(cluster: Cluster, platform: Platform) -> list[str]:
    """Stops serving, flushes logs and SLO counts, and stops the control loop.

    Returns warnings about records that may be incomplete, and jobs that will be interrupted.
    """
    unflushed_logs, open_jobs = [_PREDICTION_LOG, _SLO_COUNTS], list[str]()
    # Use a thread, because Ray blocks forever if the head dies while we are connecting.
    thread = threading.Thread(
        target=_run_shutdown_steps,
        args=[cluster, platform, unflushed_logs.remove, open_jobs],
        daemon=True,
    )
    thread.start()
    while thread.is_alive() and cluster.is_alive():
        thread.join(_POLL_INTERVAL_S)
    warnings = [
        f"the latest requests may be missing from {log_name}" for log_name in unflushed_logs
    ]
    if open_jobs:
        warnings.append(f"these jobs were interrupted: {', '.join(open_jobs)}")
    return [f"warning: {warning}" for warning in warnings]


def _run_shutdown_steps(
    cluster: Cluster, platform: Installation, on_saved: Callable[[str], None], open_jobs: list[str]
) -> None:
    """Runs the graceful shutdown steps, continuing past any that fail.

    Calls ``on_saved`` with the name of each log that was flushed, and appends the jobs that
    stopping Ray will interrupt to ``open_jobs``.
    """
    from tondo.app.cluster.lifecycle.service.loop.on_ray import add_replica_counts, flush_and_stop
    from tondo.app.installation.jobs.ray_jobs import stop_chores, unfinished_user_jobs
    from tondo.app.monitoring.slo import (
        SloLedger,
        flush_proxy_counts,
        has_reporting_proxies,
    )
    from tondo.serving.on_ray import delete_other_apps, stop_answering

    with contextlib.suppress(Exception):
        ray, pools = connect(cluster), platform.settings.serving.places
        ledger, has_replica_counts = SloLedger(platform.home.levels), False
        with contextlib.suppress(Exception):
            stop_answering(pools)
        with contextlib.suppress(Exception):
            has_replica_counts = add_replica_counts(
                platform.clock, platform.settings, ledger, has_reporting_proxies()
            )
        if flush_and_stop(ray, pools, remove=not cluster.is_managed):
            on_saved(_PREDICTION_LOG)
        with contextlib.suppress(Exception):
            delete_other_apps()
        if flush_proxy_counts(platform.clock, ledger) and has_replica_counts:
            on_saved(_SLO_COUNTS)
    with contextlib.suppress(Exception):
        if cluster.is_managed:  # stopping Ray kills all its jobs
            open_jobs += unfinished_user_jobs(cluster)
        else:
            stop_chores(cluster)
    with contextlib.suppress(Exception):
        disconnect()


def tear_down_cluster(home: Home, cluster: Cluster) -> int:
    """Terminates a cluster's remaining processes and deletes the cluster file.

    Returns the number of processes stopped. Raises Unavailable if any are still running.
    """
    count = len(cluster_processes(cluster))
    if is_same_process(cluster.pid, cluster.started_at):
        terminate_processes([psutil.Process(cluster.pid)], _GRACE_PERIOD_S)
    survivors = terminate_processes(cluster_processes(cluster), grace_s=5.0)
    if survivors:
        pids = ", ".join(str(process.pid) for process in survivors)
        raise Unavailable(f"these processes did not stop: {pids}", "Inspect them with ps.")
    shutil.rmtree(haproxy_folder(cluster.id), ignore_errors=True)
    home.cluster.unlink(missing_ok=True)
    return count
