"""Ray jobs: submitted with readable names, followed until they end."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from tondo.app.errors import AppError, Conflict, Unavailable
from tondo.app.platform.cluster import Cluster, quiet_ray

_POLL_SECONDS = 0.5
_CHORE = "chore"
PROJECT = "project"
"""The field in the metadata of a job that names its project."""
_ENDED = frozenset({"SUCCEEDED", "FAILED", "STOPPED"})


def client(cluster: Cluster) -> Any:
    """Ray's job client. Raises Unavailable if the dashboard does not answer."""
    import os

    os.environ.update(cluster.environment)
    quiet_ray()
    from ray.job_submission import JobSubmissionClient

    try:
        return JobSubmissionClient(cluster.dashboard)
    except (OSError, RuntimeError) as error:
        raise Unavailable(
            f"the dashboard at {cluster.dashboard} does not answer: {error}", "Run: tondo status"
        ) from error


def ask(cluster: Cluster, method: str, path: str, body: bytes = b"") -> tuple[int, bytes, str]:
    """What Ray's dashboard answers to a request about jobs: status, body and media type.

    Ray's client has no public way to pass on requests, but knows where the token is.
    """
    answer = client(cluster)._do_request(method, path, data=body)
    return answer.status_code, answer.content, answer.headers.get("content-type", "text/plain")


def submit(
    cluster: Cluster,
    name: str,
    arguments: Sequence[str],
    metadata: Mapping[str, str],
    niceness: int = 0,
    module: str = "tondo",
) -> str:
    """Starts a module, by default the command line, as a job; returns its id, which is its name.

    A ``niceness`` above 0 (up to 19) makes it a chore: background work with a low CPU priority.
    """
    import shlex
    import sys

    priority = ["nice", "-n", str(niceness)] if niceness else []
    command = shlex.join([*priority, sys.executable, "-m", module, *arguments])
    try:
        submitted: str = client(cluster).submit_job(
            entrypoint=command,
            submission_id=name,
            metadata=dict(metadata) | ({_CHORE: "yes"} if niceness else {}),
            runtime_env={"env_vars": cluster.job_environment},
        )
    except (OSError, RuntimeError) as error:
        what = f"Ray did not accept the job {name}: {error}"
        raise Unavailable(what, "Run: tondo status") from error
    return submitted


def follow(cluster: Cluster, job: str, tick: Callable[[], None]) -> None:
    """Waits until a job has ended, calling ``tick`` at each poll.

    Raises AppError with the end of its log if it failed.
    """
    jobs = client(cluster)
    while (state := str(jobs.get_job_status(job).value)) not in _ENDED:
        tick()
        time.sleep(_POLL_SECONDS)
    if state != "SUCCEEDED":
        raise _failed(job, state, jobs.get_job_logs(job))


def failure(cluster: Cluster, job: str) -> str | None:
    """Why a job failed; "" if it succeeded, None if it has not ended."""
    jobs = client(cluster)
    try:
        state = str(jobs.get_job_status(job).value)
    except RuntimeError:  # there is no such job
        return "the platform stopped before the job ended"
    if state not in _ENDED:
        return None
    return "" if state == "SUCCEEDED" else _failed(job, state, jobs.get_job_logs(job)).what


def stop(cluster: Cluster, job: str) -> None:
    """Stops a job and waits for its end; does nothing if it has ended or never began."""
    jobs = client(cluster)
    with suppress(RuntimeError):  # there is no such job
        jobs.stop_job(job)
        while str(jobs.get_job_status(job).value) not in _ENDED:
            time.sleep(_POLL_SECONDS)


def forget(cluster: Cluster, job: str) -> None:
    """Removes the record of a job that has ended, so that its id can be used again."""
    jobs = client(cluster)
    with suppress(RuntimeError):  # there is no such job
        if str(jobs.get_job_status(job).value) not in _ENDED:
            raise Conflict(f"the job {job} is still running", "Wait until it ends.")
        jobs.delete_job(job)


def running_jobs(cluster: Cluster) -> tuple[str, ...]:
    """The ids of the submitted jobs that are running."""
    jobs = [job for job in client(cluster).list_jobs() if str(job.status.value) == "RUNNING"]
    return tuple(str(job.submission_id) for job in jobs if job.submission_id)


def open_jobs(cluster: Cluster) -> Mapping[str, str]:
    """The submitted jobs that have not ended: their ids with their projects, if they name one."""
    jobs = [job for job in client(cluster).list_jobs() if str(job.status.value) not in _ENDED]
    return {str(job.submission_id): (job.metadata or {}).get(PROJECT, "") for job in jobs}


def stop_chores(cluster: Cluster) -> None:
    """Stops the running chores; a later run does the rest of their work."""
    jobs = client(cluster)
    for job in jobs.list_jobs():
        if str(job.status.value) == "RUNNING" and _CHORE in (job.metadata or {}):
            jobs.stop_job(job.submission_id)


def _failed(job: str, state: str, log: str) -> AppError:
    """The error that the job printed, else the last line of its log."""
    lines = [line for line in log.strip().splitlines() if line.strip()]
    what, hint = (
        next((line.removeprefix(start) for line in reversed(lines) if line.startswith(start)), "")
        for start in ("Error: ", "Hint: ")
    )
    if what:
        return AppError(what, hint)
    last = lines[-1] if lines else "its log is empty"
    return AppError(f"job {job} has {state.lower()}: {last}", f"Read its log: ray job logs {job}")
