"""Ray jobs of a cluster that goes on without us."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.loopback import answering
from tondo.app.errors import Unavailable
from tondo.app.platform.cluster import Cluster
from tondo.app.platform.jobs import open_jobs, stop_chores, submit


def test_who_leaves_a_cluster_leaves_no_chore() -> None:
    """It would write to a lake that nobody answers for any more; the jobs of people go on."""
    jobs: dict[str, Any] = {}

    def dashboard(method: str, path: str, _: object, body: bytes) -> tuple[int, bytes]:
        """As much of Ray's dashboard as takes jobs in, lists them as running, and stops them."""
        if method == "GET":
            job = {"type": "SUBMISSION", "entrypoint": "tondo", "status": "RUNNING"}
            listed = [job | {"submission_id": id, "metadata": about} for id, about in jobs.items()]
            told: Any = {"ray_version": "9.9"} if path == "/api/version" else listed
        elif path.endswith("/stop"):
            del jobs[path.split("/")[3]]
            told = {"stopped": True}
        else:
            asked = json.loads(body)
            jobs[asked["submission_id"]] = asked["metadata"]
            told = {"submission_id": asked["submission_id"], "job_id": ""}
        return 200, json.dumps(told).encode()

    with answering(dashboard) as url:
        cluster = Cluster("x", "127.0.0.1:1", url, "/home", {})
        submit(cluster, "maintain-lake-1", ["lake", "maintain"], {"for": "the lake"}, niceness=10)
        submit(cluster, "train-m", ["train", "m"], {"for": "m"})
        stop_chores(cluster)
    assert list(jobs) == ["train-m"]


def test_a_job_that_ray_refuses_is_an_error_with_a_hint() -> None:
    """Schedules show such errors in their status; others would reach only the log."""

    def dashboard(method: str, *_: object) -> tuple[int, bytes]:
        return (200, b'{"ray_version": "9.9"}') if method == "GET" else (500, b"no agent")

    with answering(dashboard) as url, pytest.raises(Unavailable, match=r"train-m.*no agent"):
        submit(Cluster("x", "127.0.0.1:1", url, "/home", {}), "train-m", ["train", "m"], {})


@pytest.mark.parametrize("status", [404, 500, 503])
def test_a_failing_dashboard_is_unavailable(status: int) -> None:
    """Like one that is gone, whatever it answers."""
    with answering(lambda *_: (status, b"")) as url, pytest.raises(Unavailable, match=url):
        open_jobs(Cluster("x", "127.0.0.1:1", url, "/home", {}))
