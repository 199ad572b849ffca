"""Ray jobs of a cluster that goes on without us."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

import pytest

from tests.support.loopback import answering
from tondo.app.errors import Unavailable
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.jobs import ray_jobs
from tondo.app.installation.jobs.outcomes import JobOutcome, get_job_outcome
from tondo.app.installation.jobs.ray_jobs import (
    delete_job,
    delete_succeeded_jobs,
    get_failure_message,
    stop,
    stop_chores,
    submit,
    try_delete_job,
    unfinished_jobs,
    wait_for_job,
)
from tondo.app.monitoring.diagnostics.service.status import _actor_states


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


@contextmanager
def answering_about_jobs(status: int) -> Iterator[Cluster]:
    """A cluster whose dashboard tells its version, and has one answer to everything else."""

    def dashboard(_: str, path: str, *__: object) -> tuple[int, bytes]:
        return (200, b'{"ray_version": "9.9"}') if path == "/api/version" else (status, b"no agent")

    with answering(dashboard) as url:
        yield Cluster("x", "127.0.0.1:1", url, "/home", {})


@pytest.mark.parametrize("status", [400, 500, 503])
@pytest.mark.parametrize(
    "ask",
    [
        get_failure_message,
        get_job_outcome,
        delete_job,
        stop,
        lambda cluster, job: wait_for_job(cluster, job, lambda: None),
        lambda cluster, job: submit(cluster, job, ["train", "m"], {}),
    ],
)
def test_a_failed_request_is_not_taken_for_a_job_that_is_gone(ask: Any, status: int) -> None:
    """The job may still be running. Schedules show such errors in their status."""
    with (
        answering_about_jobs(status) as cluster,
        pytest.raises(Unavailable, match=r"train-m.*no agent"),
    ):
        ask(cluster, "train-m")


def test_a_closed_pipe_is_not_blamed_on_the_dashboard() -> None:
    """As when the progress of a training is piped into head."""
    job = {"ray_version": "9.9", "type": "SUBMISSION", "entrypoint": "tondo", "status": "RUNNING"}

    def tick() -> None:
        raise BrokenPipeError

    with answering(lambda *_: (200, json.dumps(job).encode())) as url:
        cluster = Cluster("x", "127.0.0.1:1", url, "/home", {})
        with pytest.raises(BrokenPipeError):
            wait_for_job(cluster, "train-m", tick)


def test_a_job_that_ray_does_not_know_has_ended() -> None:
    """Ray forgets its jobs when the platform stops."""
    with answering_about_jobs(404) as cluster:
        stop(cluster, "train-m")
        delete_job(cluster, "train-m")
        assert (
            get_failure_message(cluster, "train-m") == "the platform stopped before the job ended"
        )
        assert get_job_outcome(cluster, "train-m").was_stopped


@pytest.mark.parametrize(
    ("code", "transient"),
    [(1, False), (-11, False), (75, True), (-9, True), (137, True), (None, True)],
)
def test_the_exit_code_says_whether_a_job_may_succeed_later(code: Any, transient: bool) -> None:
    """The words of its error do not."""
    job = {"ray_version": "9.9", "type": "SUBMISSION", "entrypoint": "tondo", "status": "FAILED"}

    def dashboard(_: str, path: str, *__: object) -> tuple[int, bytes]:
        log = {"logs": "Error: no column is named timed out"}
        answer = log if path.endswith("/logs") else job | {"driver_exit_code": code}
        return 200, json.dumps(answer).encode()

    with answering(dashboard) as url:
        ended = get_job_outcome(Cluster("x", "127.0.0.1:1", url, "/home", {}), "j")
    assert ended == JobOutcome("no column is named timed out", transient)


@pytest.mark.parametrize("status", [404, 500, 503])
def test_a_failing_dashboard_is_unavailable(status: int) -> None:
    """Like one that is gone, whatever it answers."""
    with answering(lambda *_: (status, b"")) as url, pytest.raises(Unavailable, match=url):
        unfinished_jobs(Cluster("x", "127.0.0.1:1", url, "/home", {}))


@pytest.mark.parametrize("variable", ["RAY_ADDRESS", "RAY_API_SERVER_ADDRESS"])
def test_rays_variables_do_not_redirect_requests(
    monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    """A shell may have them set for another cluster."""
    actors = {"result": [], "total": 0, "num_after_truncation": 0, "num_filtered": 0}
    answers = {
        "/api/version": {"ray_version": "9.9"},
        "/api/jobs/": {"submission_id": "train-m", "job_id": ""},
        "/api/v0/actors": {"result": True, "data": {"result": actors}},
    }

    def dashboard(_: str, path: str, *__: object) -> tuple[int, bytes]:
        return 200, json.dumps(answers[path.partition("?")[0]]).encode()

    with answering(dashboard) as url, answering_about_jobs(500) as other:
        monkeypatch.setenv(variable, other.dashboard)
        cluster = Cluster("x", "127.0.0.1:1", url, "/home", {})
        assert submit(cluster, "train-m", ["train", "m"], {}) == "train-m"
        assert _actor_states(cluster) == {}


def test_a_job_is_deleted_only_when_nobody_watches_it_any_more(monkeypatch):
    jobs = {
        name: SimpleNamespace(
            submission_id=name,
            entrypoint=f"python -m {module} argument",
            status=SimpleNamespace(value=status),
            end_time=(1_000 - age_s) * 1_000,
        )
        for name, module, status, age_s in [
            ("new", "derive", "SUCCEEDED", 1),
            ("recent", "derive", "SUCCEEDED", 60),
            ("old", "derive", "SUCCEEDED", 900),
            ("failed", "derive", "FAILED", 900),
            ("other", "derive_more", "SUCCEEDED", 900),
        ]
    }
    client = SimpleNamespace(list_jobs=jobs.values, get_job_info=jobs.get, delete_job=jobs.pop)
    monkeypatch.setattr(ray_jobs, "create_job_client", lambda _: client)
    monkeypatch.setattr(ray_jobs, "time", SimpleNamespace(time=lambda: 1_000))
    delete_succeeded_jobs(None, "derive")
    assert [*jobs] == ["new", "recent", "failed", "other"]
    assert [try_delete_job(None, name) for name in ("new", "recent")] == [False, True]
    assert [*jobs] == ["new", "failed", "other"]
