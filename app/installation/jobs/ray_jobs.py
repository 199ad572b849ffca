"""Submits, polls and stops Ray jobs."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from tondo.app.errors import AppError, Conflict, NotFound, Unavailable
from tondo.app.installation.cluster import JOB_NICENESS_VARIABLE, Cluster, silence_ray_logs
from tondo.features.system.ray_internals.cluster import kill_job_supervisor
from tondo.features.system.ray_internals.connection import refresh_auth_mode
from tondo.features.system.ray_internals.dashboard import job_client

_POLL_INTERVAL_S = 0.5
_SETTLE_S = 5
"""Ray still watches a job just after its end, and would fail whichever job has its id by then."""
_KEEP_SUCCEEDED_S = 600
_CHORE_KEY = "chore"
PROJECT_METADATA_KEY = "project"
"""The job metadata key for the job's project."""
PARENT_METADATA_KEY = "parent"
"""The job metadata key for the job that started a training run or nested job."""
CHORE_KINDS = (
    "check",
    "derive",
    "erase",
    "experiment",
    "maintain",
    "online-repair",
    "materialize",
    "monitor",
    "predict",
    "rollout",
    "snapshot",
    "step",
)
"""The platform's background job kinds. Their job ids have the form ``KIND-SUBJECT``."""
RESERVED_METADATA_KEYS = frozenset({_CHORE_KEY, PARENT_METADATA_KEY, "job_submission_id"})
"""Job metadata keys that users cannot set."""
_TERMINAL_STATES = frozenset({"SUCCEEDED", "FAILED", "STOPPED"})


def user_job_id(ray_id: str) -> str:
    """Returns the user-facing job id, without the ``@PROJECT`` suffix."""
    return ray_id.partition("@")[0]


def create_job_client(cluster: Cluster) -> Any:
    """Returns a Ray job client. Raises Unavailable if the dashboard is not responding."""
    import os

    os.environ.update(cluster.environment)
    refresh_auth_mode()
    silence_ray_logs()
    try:
        return job_client(cluster.dashboard)
    except (OSError, RuntimeError) as error:
        raise Unavailable(
            f"the dashboard at {cluster.dashboard} is not responding: {error}", "Run: tondo status"
        ) from error


@contextmanager
def _job_api(cluster: Cluster, subject: str) -> Iterator[Any]:
    """Yields a Ray job client, translating its errors to NotFound or Unavailable."""
    job_client = create_job_client(cluster)
    try:
        yield job_client
    except (OSError, RuntimeError) as error:
        if "status code 404" in str(error):  # Ray's errors have the status only in their text
            raise NotFound(f"{subject} not found in Ray", "Run: tondo status") from error
        message = (
            f"request to the Ray dashboard at {cluster.dashboard} failed for {subject}: {error}"
        )
        raise Unavailable(message, "Run: tondo status") from error


def ask(cluster: Cluster, method: str, path: str, body: bytes = b"") -> tuple[int, bytes, str]:
    """Sends a raw jobs request to the Ray dashboard; returns the status, body and media type.

    Uses a private method of Ray's client, because it handles token authentication.
    """
    response = create_job_client(cluster)._do_request(method, path, data=body)
    return (
        response.status_code,
        response.content,
        response.headers.get("content-type", "text/plain"),
    )


def submit(
    cluster: Cluster,
    name: str,
    arguments: Sequence[str],
    metadata: Mapping[str, str],
    niceness: int = 0,
    module: str = "tondo",
    variables: Mapping[str, str] | None = None,
    is_chore: bool = True,
) -> str:
    """Submits ``python -m <module>`` as a Ray job and returns its id, which equals ``name``.

    A ``niceness`` of 1 to 19 lowers the CPU priority of the job and its workers. With ``is_chore``,
    it also marks the job as routine maintenance.
    """
    import shlex
    import sys

    nice_prefix = ["nice", "-n", str(niceness)] if niceness else []
    if niceness:
        variables = {**(variables or {}), JOB_NICENESS_VARIABLE: str(niceness)}
    command = shlex.join([*nice_prefix, sys.executable, "-m", module, *arguments])
    with _job_api(cluster, f"job {name}") as job_client:
        job_id: str = job_client.submit_job(
            entrypoint=command,
            submission_id=name,
            metadata=dict(metadata) | ({_CHORE_KEY: "yes"} if niceness and is_chore else {}),
            runtime_env={"env_vars": {**cluster.job_environment, **(variables or {})}},
        )
    return job_id


def wait_for_job(cluster: Cluster, job_id: str, on_poll: Callable[[], None]) -> None:
    """Waits for a job to finish, calling ``on_poll`` after each poll.

    If the job fails, raises AppError with the error from its log.
    """
    for _ in _poll_until_finished(cluster, job_id):
        on_poll()  # called outside _poll so that its errors are not reported as dashboard errors


def _poll_until_finished(cluster: Cluster, job_id: str) -> Iterator[None]:
    with _job_api(cluster, f"job {job_id}") as job_client:
        while (state := job_client.get_job_status(job_id).value) not in _TERMINAL_STATES:
            yield
            time.sleep(_POLL_INTERVAL_S)
        if state != "SUCCEEDED":
            raise _job_error(job_client, job_id, state)


def get_failure_message(cluster: Cluster, job_id: str) -> str | None:
    """Returns a job's failure message, "" if it succeeded, or None if it is unfinished."""
    with suppress(NotFound), _job_api(cluster, f"job {job_id}") as job_client:
        if (state := job_client.get_job_status(job_id).value) not in _TERMINAL_STATES:
            return None
        return "" if state == "SUCCEEDED" else _job_error(job_client, job_id, state).what
    return "the platform stopped before the job ended"


def stop(cluster: Cluster, job_id: str) -> None:
    """Stops a job and waits for it to exit; does nothing if it has finished or does not exist."""
    with suppress(NotFound), _job_api(cluster, f"job {job_id}") as job_client:
        job_client.stop_job(job_id)
        while job_client.get_job_status(job_id).value not in _TERMINAL_STATES:
            time.sleep(_POLL_INTERVAL_S)


def delete_job(cluster: Cluster, job_id: str) -> None:
    """Deletes a finished job so that its id can be reused. Raises Conflict if it is running."""
    while not try_delete_job(cluster, job_id):
        time.sleep(_POLL_INTERVAL_S)


def try_delete_job(cluster: Cluster, job_id: str) -> bool:
    """Like ``delete_job``, but returns False instead of waiting if the job has only just ended."""
    with suppress(NotFound), _job_api(cluster, f"job {job_id}") as job_client:
        job = job_client.get_job_info(job_id)
        if job.status.value not in _TERMINAL_STATES:
            raise Conflict(f"job {job_id} is still running", "Wait for it to finish.")
        if abs(_seconds_since_end(job)) < _SETTLE_S:  # the head's clock may be far ahead
            return False
        if job.status.value == "FAILED":
            kill_job_supervisor(job_id)
        job_client.delete_job(job_id)
    return True


def delete_succeeded_jobs(cluster: Cluster, module: str) -> None:
    """Deletes the jobs that ran ``module`` a while ago. Ray would keep their records forever."""
    for job in _listed(cluster):
        is_old = job.status.value == "SUCCEEDED" and _seconds_since_end(job) > _KEEP_SUCCEEDED_S
        if is_old and job.submission_id and f" -m {module} " in job.entrypoint:
            delete_job(cluster, job.submission_id)


def _seconds_since_end(job: Any) -> float:
    return time.time() - float(job.end_time or 0) / 1_000


def running_jobs(cluster: Cluster) -> tuple[str, ...]:
    """Returns the submission ids of all running jobs."""
    jobs = [job for job in _listed(cluster) if job.status.value == "RUNNING"]
    return tuple(str(job.submission_id) for job in jobs if job.submission_id)


def unfinished_jobs(cluster: Cluster) -> Mapping[str, str]:
    """Maps each unfinished job's id to its project, or to "" if it has none."""
    return {
        job_id: metadata.get(PROJECT_METADATA_KEY, "")
        for job_id, metadata in unfinished_job_metadata(cluster).items()
    }


def unfinished_job_metadata(cluster: Cluster) -> Mapping[str, Mapping[str, str]]:
    """Returns the metadata of all unfinished jobs, keyed by submission id."""
    jobs = [job for job in _listed(cluster) if job.status.value not in _TERMINAL_STATES]
    return {str(job.submission_id): job.metadata or {} for job in jobs if job.submission_id}


def unfinished_user_jobs(cluster: Cluster) -> list[str]:
    """Returns the ids of unfinished training runs and user jobs."""
    return sorted(
        job_id
        for job_id, metadata in unfinished_job_metadata(cluster).items()
        if _CHORE_KEY not in metadata
    )


def chores_started_before(cluster: Cluster, cutoff: int) -> list[str]:
    """Returns the ids of unfinished background jobs that started before ``cutoff`` (UTC µs)."""
    return sorted(
        str(job.submission_id)
        for job in _listed(cluster)
        if _CHORE_KEY in (job.metadata or {})
        and job.status.value not in _TERMINAL_STATES
        and job.start_time is not None
        and job.start_time * 1_000 < cutoff
    )


def stop_chores(cluster: Cluster) -> None:
    """Stops all running background jobs. Their next run completes any remaining work."""
    with _job_api(cluster, "background jobs") as job_client:
        for job in job_client.list_jobs():
            if job.status.value == "RUNNING" and _CHORE_KEY in (job.metadata or {}):
                job_client.stop_job(job.submission_id)


def _listed(cluster: Cluster) -> list[Any]:
    with _job_api(cluster, "the job list") as job_client:
        return list(job_client.list_jobs())


def _job_error(job_client: Any, job_id: str, state: str) -> AppError:
    log = job_client.get_job_logs(job_id)
    if not log and state == "FAILED":  # it never started, and only Ray knows why
        log = (job_client.get_job_info(job_id).message or "").partition("\n")[0]
    return _error_from_log(job_id, state, log)


def _error_from_log(job_id: str, state: str, log: str) -> AppError:
    """Extracts a failed job's error from its log, falling back to the last line."""
    # Ray appends to the log of earlier jobs with this id, even if they were deleted.
    log = log[max(0, log.rfind(f"Running entrypoint for job {job_id}:")) :]
    lines = [line for line in log.strip().splitlines() if line.strip()]
    message, hint = (
        next((line.removeprefix(prefix) for line in reversed(lines) if line.startswith(prefix)), "")
        for prefix in ("Error: ", "Hint: ")
    )
    if message:
        return AppError(message, hint)
    last_line = lines[-1] if lines else "its log is empty"
    return AppError(
        f"job {job_id} {state.lower()}: {last_line}", f"View the log: ray job logs {job_id}"
    )
