"""Finds, measures and terminates a cluster's processes."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterable
from contextlib import suppress

import psutil

from tondo.app.installation.cluster import Cluster
from tondo.app.installation.operating_system import memory_bytes
from tondo.app.installation.variables import CLUSTER_VARIABLE

# On a busy machine a killed process takes a while to disappear.
_KILL_TIMEOUT_S = 10.0


def cluster_processes(cluster: Cluster) -> list[psutil.Process]:
    """Returns all running processes that belong to a cluster.

    Processes are matched by session id or by the cluster's environment variable. Both checks are
    needed, because some processes start a new session and others overwrite their environment when
    they set their title.
    """
    session_id = _session_id(cluster)
    candidates = (process for process in psutil.process_iter() if process.pid != os.getpid())
    return [
        candidate
        for candidate in candidates
        if is_process_alive(candidate) and _is_in_cluster(candidate, session_id, cluster.id)
    ]


def _session_id(cluster: Cluster) -> int:
    """Returns the cluster's session id, or 0 if its pid has been reused."""
    try:
        is_reused = abs(psutil.Process(cluster.pid).create_time() - cluster.started_at) >= 1.0
    except psutil.NoSuchProcess:
        is_reused = False
    except psutil.Error:
        is_reused = True
    return 0 if is_reused else cluster.pid


def _is_in_cluster(process: psutil.Process, session_id: int, cluster_id: str) -> bool:
    with suppress(OSError):
        if session_id > 0 and os.getsid(process.pid) == session_id:
            return True
    with suppress(psutil.Error, OSError):
        return process.environ().get(CLUSTER_VARIABLE) == cluster_id
    return False


def terminate_processes(
    processes: Iterable[psutil.Process], grace_s: float
) -> list[psutil.Process]:
    """Sends SIGTERM, and SIGKILL after ``grace_s``; returns the processes that are still alive."""
    live_processes = list(processes)
    for signum, timeout_s in ((signal.SIGTERM, grace_s), (signal.SIGKILL, _KILL_TIMEOUT_S)):
        for process in live_processes:
            with suppress(psutil.Error):
                process.send_signal(signum)
        _, live_processes = psutil.wait_procs(
            [each for each in live_processes if is_process_alive(each)], timeout=timeout_s
        )
        live_processes = [each for each in live_processes if is_process_alive(each)]
    return live_processes


def total_private_memory(processes: Iterable[psutil.Process]) -> int:
    """Returns the processes' total private memory (USS) in bytes."""
    return sum(map(memory_bytes, processes))


def is_process_alive(process: psutil.Process) -> bool:
    """Returns whether any of a process's threads is still running.

    Linux reports a process as a zombie once its main thread exits, but its ports stay open until
    the last thread exits.
    """
    try:
        is_zombie = process.status() == psutil.STATUS_ZOMBIE
        return process.is_running() and (not is_zombie or process.num_threads() > 1)
    except psutil.Error:
        return False
