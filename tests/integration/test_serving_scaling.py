"""Replicas that come with the load and go after it, on a real Serve behind HAProxy."""

from __future__ import annotations

import itertools
import threading
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path

import httpx
import orjson
import pytest

from tests.support.app.installation import wait_until
from tondo.app.access.keys import ensure_operator_key
from tondo.app.cluster.lifecycle.service.replica import build_replica
from tondo.app.installation.compose import platform_at
from tondo.examples.bench.synthetic_replicas import write_installation
from tondo.features.durations import SECOND
from tondo.serving.capacity.dedicated_replicas import ReplicaLimits
from tondo.serving.models.desired import load_state
from tondo.training.package import load_package, tree_digest

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(400)]
MODEL = "tier-1"
ROWS = 32  # with many more, the clients would queue for long enough to be refused


class Clients:
    """Two that ask for batches one after the other, with a pause between them or without."""

    def __init__(self, url: str, key: str, questions: Sequence[Mapping[str, object]]) -> None:
        rows = [{"entities": row} for row in itertools.islice(itertools.cycle(questions), ROWS)]
        self._url, self._body = url, orjson.dumps({"rows": rows})
        # Patient ones: a crowded machine is slow, and that is not what is tested here.
        self._headers = {"Authorization": f"Bearer {key}", "X-Request-Timeout-Seconds": "20"}
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._run) for _ in range(2)]
        self.pause_s = 0.5
        self.answers = Counter[str]()

    def __enter__(self) -> Clients:
        """Begins to ask."""
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Ends after the requests in flight."""
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def post(self, timeout_s: int, query: str = "") -> httpx.Response:
        """Sends one request."""
        headers = self._headers | {"X-Request-Timeout-Seconds": str(timeout_s)}
        return httpx.post(
            self._url + query,
            content=self._body,
            headers=headers,
            timeout=timeout_s + 30,
            trust_env=False,
        )

    def _run(self) -> None:
        with httpx.Client(headers=self._headers, timeout=30, trust_env=False) as client:
            while not self._stop.wait(self.pause_s):
                try:
                    # Explained and not parsed, so that it costs the replica more than the client.
                    answer = client.post(f"{self._url}?explain=1", content=self._body)
                    is_good = (
                        answer.status_code == 200 and b'"degradation":{"level":0' in answer.content
                    )
                    told = "" if is_good else f"{answer.status_code} {answer.text[:300]}"
                except httpx.HTTPError as error:
                    told = repr(error)
                self.answers[told] += 1


@pytest.fixture
def clients(serve_url: str, tmp_path: Path) -> Iterator[Clients]:
    """Clients of an application that may have two replicas and has one."""
    from ray import serve

    from tondo.serving.capacity.dedicated_replicas import SHARED_GROUP
    from tondo.serving.on_ray import app_name, deploy

    questions = write_installation(tmp_path)
    platform = platform_at(tmp_path)
    ensure_operator_key(platform.keys(), platform.home.operator_key)
    key = platform.home.operator_key.read_text().strip()
    deploy(
        partial(build_replica, str(tmp_path)),
        replicas=1,
        max_replicas=2,
        limits=ReplicaLimits(delay_us=5 * SECOND),
        num_cpus=0.1,
    )
    yield Clients(f"{serve_url}/v1/models/{MODEL}/predict", key, questions)
    serve.delete(app_name(SHARED_GROUP))


def test_replicas_follow_the_load(clients: Clients) -> None:
    """Load adds one, its end takes it away, no request fails, and each replica has the models."""
    from tondo.serving.capacity.dedicated_replicas import SHARED_GROUP
    from tondo.serving.on_ray import collect_outcomes, replica_statuses

    def running() -> int:
        found = replica_statuses([SHARED_GROUP])
        assert all(status["ready"] for statuses in found for status in statuses)
        assert all(len(statuses) == 2 for statuses in found)
        return len(found)

    with clients:
        wait_until(lambda: clients.answers, 60, "an answer")
        assert list(clients.answers) == [""]
        assert running() == 1
        (report,) = collect_outcomes([SHARED_GROUP])
        assert report.counts[MODEL][0] >= 1
        clients.pause_s = 0.0
        wait_until(lambda: running() == 2, 240, "two replicas")
        clients.pause_s = 0.5
        wait_until(lambda: running() == 1, 120, "one replica")
    assert list(clients.answers) == [""]


def test_serve_knows_whether_replicas_are_spread(clients: Clients, tmp_path: Path) -> None:
    """So that they are deployed again once there is a second node; one of two waits for it here."""
    from tondo.serving.capacity.dedicated_replicas import SHARED_GROUP
    from tondo.serving.on_ray import are_replicas_spread, deploy, replica_statuses

    assert not are_replicas_spread([SHARED_GROUP])
    build = partial(build_replica, str(tmp_path))
    deploy(build, replicas=2, num_cpus=0.1, is_spread=True, is_awaited=False)
    wait_until(lambda: are_replicas_spread([SHARED_GROUP]), 60, "Serve knows of it")
    assert len(replica_statuses([SHARED_GROUP])) == 1


def test_replicas_of_a_model_have_what_it_needs(clients: Clients, tmp_path: Path) -> None:
    """A part of a GPU, which Ray only believes to be there, and memory."""
    from tondo.serving.capacity.dedicated_replicas import ReplicaResources
    from tondo.serving.on_ray import dedicated_app_statuses, deploy, remove_dedicated_replicas

    needs, build = ReplicaResources(gpus=0.25, memory_gb=0.1), partial(build_replica, str(tmp_path))
    deploy(build, (MODEL,), are_asked=False, replicas=1, num_cpus=0.1, needs=needs)
    wait_until(
        lambda: (own := dedicated_app_statuses().get(MODEL)) and own.is_ready, 120, "they run"
    )
    assert dedicated_app_statuses()[MODEL].needs == needs
    remove_dedicated_replicas(MODEL)


def test_a_large_state_reaches_the_replicas(clients: Clients, tmp_path: Path) -> None:
    """By default, Serve refuses a call of more than 4 MB."""
    from tondo.serving.capacity.dedicated_replicas import SHARED_GROUP
    from tondo.serving.on_ray import set_models

    state = load_state(platform_at(tmp_path).home.serving_state)
    assert state is not None
    projects = {f"features/{number:0100}": "other" for number in range(60_000)}
    (statuses,) = set_models(
        [SHARED_GROUP], replace(state, projects={**state.projects, **projects})
    )
    assert [each["name"] for each in statuses] == [model.name for model in state.models]


def _require_gpus(home: Path) -> None:
    from tondo.serving.capacity.dedicated_replicas import SHARED_GROUP
    from tondo.serving.on_ray import set_models

    state = load_state(platform_at(home).home.serving_state)
    assert state is not None
    policies = tuple(replace(policy, needs_gpu=True) for policy in state.policies)
    set_models([SHARED_GROUP], replace(state, policies=policies, generation=2))


def test_a_gpu_model_waits_for_its_own_replica(clients: Clients, tmp_path: Path) -> None:
    """The shared replica forwards to it, also after it was scaled to zero and started again."""
    from tondo.serving import on_ray
    from tondo.serving.capacity.dedicated_replicas import SHARED_GROUP, ReplicaResources

    def wait_until_removed() -> None:
        wait_until(lambda: not on_ray.dedicated_app_statuses(), 60, "no dedicated replicas")

    wait_until_removed()
    assert clients.post(20).is_success
    package = load_package(tmp_path / "package", tree_digest(tmp_path / "package"))
    _require_gpus(tmp_path)
    for _ in range(2):
        refusal = clients.post(1)
        assert (refusal.status_code, "needs a GPU" in refusal.text) == (504, True)
        with ThreadPoolExecutor() as pool:
            response = pool.submit(clients.post, 90, "?explain=1")
            wait_until(
                lambda: on_ray.collect_idle_times([SHARED_GROUP]) == {MODEL: 0}, 30, "it waits"
            )
            on_ray.deploy(
                partial(build_replica, str(tmp_path)),
                (MODEL,),
                are_asked=False,
                replicas=4,
                needs=ReplicaResources(gpus=0.25, cpus=0.1),
                limits=ReplicaLimits(0, 1),
            )
        # An earlier response would be no reference, because the features' windows move.
        answer = response.result().json()
        rows = [[each["value"] for each in row.values()] for row in answer["provenance"]]
        expected = package.open_runtime().predict(package.prepare(rows))
        assert answer["predictions"] == pytest.approx(expected)
        status = on_ray.dedicated_app_statuses()[MODEL]
        assert (status.running, status.starting) == (1, 0)
        on_ray.remove_dedicated_replicas(MODEL)
        wait_until_removed()


def test_a_fixed_size_replica_finishes_its_requests(clients: Clients, tmp_path: Path) -> None:
    """A request that waits for a GPU gets the replica's own response, long after the stop began."""
    from ray import serve

    from tondo.serving.capacity.dedicated_replicas import SHARED_GROUP
    from tondo.serving.on_ray import app_name, collect_idle_times, deploy

    deploy(partial(build_replica, str(tmp_path)), replicas=1, num_cpus=0.1)
    _require_gpus(tmp_path)
    with ThreadPoolExecutor() as pool:
        response = pool.submit(clients.post, 10)
        wait_until(lambda: collect_idle_times([SHARED_GROUP]), 30, "the request has arrived")
        serve.delete(app_name(SHARED_GROUP))
    assert "needs a GPU" in response.result().text
