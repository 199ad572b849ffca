"""How a background job ended, and whether a retry may succeed."""

from __future__ import annotations

import os
import signal
from dataclasses import dataclass

import orjson

from tondo.app.errors import Unavailable
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.jobs import ray_jobs

_KILLS = (signal.SIGKILL, signal.SIGTERM)
_TRANSIENT = frozenset({None, os.EX_TEMPFAIL, *(-n for n in _KILLS), *(128 + n for n in _KILLS)})
"""Exit codes. A job has none if it never started, or if Ray lost the process that supervises it."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """``failure`` is empty if the job succeeded.

    A ``transient`` one is a timeout, an outage or a kill. A job ``was_stopped`` by a person, or
    together with the platform.
    """

    failure: str = ""
    transient: bool = False
    was_stopped: bool = False


def outcome(cluster: Cluster, job: str) -> Outcome | None:
    """How a job ended; None if it has not. Raises Unavailable if Ray does not say."""
    failure = ray_jobs.failure(cluster, job)
    if not failure:
        return None if failure is None else Outcome()
    what = f"the dashboard at {cluster.dashboard} failed on the job {job}"
    try:
        status, body, _ = ray_jobs.ask(cluster, "GET", f"/api/jobs/{job}")
    except OSError as error:
        raise Unavailable(f"{what}: {error}", "Run: tondo status") from error
    if status not in (200, 404):
        raise Unavailable(f"{what}: status {status}", "Run: tondo status")
    details = orjson.loads(body) if status == 200 else None
    if details is None or details["status"] == "STOPPED":
        return Outcome(failure, transient=True, was_stopped=True)
    return Outcome(failure, transient=details.get("driver_exit_code") in _TRANSIENT)
