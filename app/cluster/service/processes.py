"""The processes of a cluster, identified by their session or an inherited variable."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterable
from contextlib import suppress

import psutil

from tondo.app.installation.cluster import Cluster
from tondo.app.installation.settings import CLUSTER_VARIABLE

# On a busy machine a killed process takes a while to disappear.
_KILL_TIMEOUT_S = 10.0


def processes_of(cluster: Cluster) -> list[psutil.Process]:
    """Every live descendant of the cluster's first process.

    Each is in its session or has the cluster's variable. Some leave the session, and some overwrite
    their environment with their title, but none does both.
    """
    session = _session(cluster)
    others = (process for process in psutil.process_iter() if process.pid != os.getpid())
    return [
        each
        for each in others
        if is_process_alive(each) and _is_in_cluster(each, session, cluster.id)
    ]


def _session(cluster: Cluster) -> int:
    """Returns the cluster's session id, or 0 if its pid has been reused."""
    try:
        is_reused = abs(psutil.Process(cluster.pid).create_time() - cluster.started_at) >= 1.0
    except psutil.NoSuchProcess:
        is_reused = False
    except psutil.Error:
        is_reused = True
    return 0 if is_reused else cluster.pid


def _is_in_cluster(process: psutil.Process, session: int, cluster_id: str) -> bool:
    with suppress(OSError):
        if session > 0 and os.getsid(process.pid) == session:
            return True
    with suppress(psutil.Error, OSError):
        return process.environ().get(CLUSTER_VARIABLE) == cluster_id
    return False


def terminate_processes(
    processes: Iterable[psutil.Process], grace_s: float
) -> list[psutil.Process]:
    """Sends SIGTERM, and SIGKILL after ``grace_s``; returns the processes that are still alive."""
    alive = list(processes)
    for signum, seconds in ((signal.SIGTERM, grace_s), (signal.SIGKILL, _KILL_TIMEOUT_S)):
        for process in alive:
            with suppress(psutil.Error):
                process.send_signal(signum)
        _, alive = psutil.wait_procs(
            [each for each in alive if is_process_alive(each)], timeout=seconds
        )
        alive = [each for each in alive if is_process_alive(each)]
    return alive


def memory_of(processes: Iterable[psutil.Process]) -> int:
    """Returns the processes' total private memory (USS) in bytes."""
    total = 0
    for process in processes:
        with suppress(psutil.Error):
            total += int(process.memory_full_info().uss)
    return total


def is_process_alive(process: psutil.Process) -> bool:
    """Whether any thread of the process is running.

    Linux shows a process as a zombie once its main thread has ended, but it keeps its ports until
    the last thread has ended too.
    """
    try:
        is_zombie = process.status() == psutil.STATUS_ZOMBIE
        return process.is_running() and (not is_zombie or process.num_threads() > 1)
    except psutil.Error:
        return False
