"""Lets a control actor notice that a new cluster wants to take over."""

from __future__ import annotations

from contextlib import closing
from uuid import uuid4

import ray

from tondo.app.errors import Conflict
from tondo.app.installation.jobs.ray_jobs import submit, unfinished_jobs
from tondo.app.installation.other_nodes import run_periodically
from tondo.app.installation.settings import Settings
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.takeover_record import TakeoverRecord

_JOB_MODULE = "tondo.app.cluster.lifecycle.service.takeover.old_cluster"
_POLL_INTERVAL_S = 2.0


def session_name() -> str:
    """Returns the name of this Ray cluster, which a replacement of its head keeps."""
    return str(ray.get_runtime_context().get_session_name())


def refuse_if_replaced(settings: Settings) -> None:
    """Raises Conflict if another cluster has taken over from this one."""
    with closing(TakeoverRecord(settings.state)) as record:
        if record.is_replaced(session_name()):
            raise Conflict(
                "another Ray cluster has taken over from this one",
                "To use these machines again, restart Ray on them. If its state is in Redis, "
                "first set RAY_external_storage_namespace to a new name on the head.",
            )


def watch_for_successor(platform: Installation) -> None:
    """Submits a job for each request. The control actor cannot respond itself, as it must stop."""
    record, name, job = TakeoverRecord(platform.settings.state), session_name(), ""

    def poll() -> None:
        nonlocal job
        request, cluster = record.open_request(), platform.cluster()
        if request is None or request.successor == name or cluster is None:
            return
        if job not in unfinished_jobs(cluster):
            job = submit(cluster, f"handover-{uuid4().hex[:8]}", [], {}, module=_JOB_MODULE)

    run_periodically(poll, _POLL_INTERVAL_S, "cannot check for a takeover")
