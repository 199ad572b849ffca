"""Finds Ray's log files, and deletes old ones. Ray would keep about ten for every job."""

from __future__ import annotations

import re
import time
from contextlib import suppress
from pathlib import Path

import psutil

_OF_PROCESS = re.compile(
    r"(worker-.*-|python-core-.*_|event_CORE_WORKER_|event_EXPORT_TASK_)"
    r"(?P<pid>\d+)(\.\d+)?\.(log|out|err)(\.\d+)?"
)
_OF_JOB = ("runtime_env_setup-", "supervisor-", "job-driver-derived-")
"""The last is a derivation's output, whose job is deleted after it succeeds."""


def remove_old_logs(keep_s: float) -> None:
    """Starts the deletion on every node, without waiting. The next call repeats a failed one."""
    import ray

    from tondo.actors.detached import node_affinity

    # With max_calls, no idle worker stays behind.
    task = ray.remote(num_cpus=0, max_calls=1, max_retries=0, name="old logs")(_remove_on_node)
    for node in ray.nodes():
        if node["Alive"]:
            task.options(scheduling_strategy=node_affinity(node["NodeID"])).remote(keep_s)


def _remove_on_node(keep_s: float) -> None:
    remove_logs_before(local_log_folder(), time.time() - keep_s)


def remove_logs_before(folder: Path, cutoff: float) -> None:
    """Deletes ended processes' files that were last written before the Unix time ``cutoff``."""
    for path in folder.rglob("*"):
        match = _OF_PROCESS.fullmatch(path.name)
        has_ended = match and not psutil.pid_exists(int(match["pid"]))
        with suppress(FileNotFoundError):  # Ray moves files too
            if (has_ended or path.name.startswith(_OF_JOB)) and path.stat().st_mtime < cutoff:
                path.unlink()


def local_log_folder() -> Path:
    """Returns the folder of Ray's logs on this node."""
    import ray

    context = ray.get_runtime_context()
    return Path(context.get_temp_dir(), context.get_session_name(), "logs")
