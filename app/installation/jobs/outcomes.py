"""Determines a background job's outcome, and whether it is worth retrying."""

from __future__ import annotations

import os
import signal
from dataclasses import dataclass

import orjson

from tondo.app.errors import Unavailable
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.jobs import ray_jobs

_KILL_SIGNALS = (signal.SIGKILL, signal.SIGTERM)
_TRANSIENT_EXIT_CODES = frozenset(
    {None, os.EX_TEMPFAIL, *(-n for n in _KILL_SIGNALS), *(128 + n for n in _KILL_SIGNALS)}
)
"""Retryable exit codes. None means that the job never started or Ray lost its supervisor."""


@dataclass(frozen=True, slots=True)
class JobOutcome:
    """A finished job's outcome; ``failure`` is empty on success.

    ``transient`` marks a timeout, outage or kill. ``was_stopped`` means that a user or a platform
    shutdown stopped the job.
    """

    failure: str = ""
    transient: bool = False
    was_stopped: bool = False


def get_job_outcome(cluster: Cluster, job_id: str) -> JobOutcome | None:
    """Returns a job's outcome, or None if unfinished. Raises Unavailable if the query fails."""
    failure = ray_jobs.get_failure_message(cluster, job_id)
    if not failure:
        return None if failure is None else JobOutcome()
    message = f"request to the Ray dashboard at {cluster.dashboard} failed for job {job_id}"
    try:
        status, body, _ = ray_jobs.ask(cluster, "GET", f"/api/jobs/{job_id}")
    except OSError as error:
        raise Unavailable(f"{message}: {error}", "Run: tondo status") from error
    if status not in (200, 404):
        raise Unavailable(f"{message}: status {status}", "Run: tondo status")
    details = orjson.loads(body) if status == 200 else None
    if details is None or details["status"] == "STOPPED":
        return JobOutcome(failure, transient=True, was_stopped=True)
    return JobOutcome(failure, transient=details.get("driver_exit_code") in _TRANSIENT_EXIT_CODES)
