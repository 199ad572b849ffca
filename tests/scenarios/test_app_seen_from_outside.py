"""What operators see of a running platform: names, metrics, sockets, commands."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import timedelta
from operator import sub
from pathlib import Path
from typing import Any

import httpx
import psutil
import pytest
import yaml

from tests.scenarios.support import running
from tests.support.app.installation import Installation, assert_eventually, wait_until
from tests.support.app.shop import (
    DEPLOYMENT,
    EVENTS_PATH,
    FAMILY,
    SERVICE,
    STREAM_WORKER,
    TODAY,
    Body,
    order,
)
from tests.support.app.traffic import Traffic
from tondo.app.monitoring.diagnostics.service.dashboards import load_metric_descriptions

SAMPLE = re.compile(r"^(?:ray_)?((?:tondo|serve)_\w+)(?:\{(.*)\})? (\S+)$", re.MULTILINE)
LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
PARTS = re.compile(r"_(bucket|sum|count)$")
RARE = re.compile(
    r"tondo_(llm|follower|features_age|refused|degraded|fallbacks|failed_groups|function|haproxy)_"
)
"""Metrics of language models and followers, which have their own tests, and of rare faults."""
RAYS = {"Component", "NodeAddress", "SessionName", "Version", "WorkerId"}
RAYS |= {f"otel_scope_{name}" for name in ("name", "schema_url", "version")}
OURS = {"route", "status", "state", "outcome", "action", "event", "level", "reason", "le"}
OURS |= {"stream", "partition", "tier"}
NUMBERS = {"le", "level"}
_EXPORT_SECONDS = 12
"""A little more than the interval at which Ray collects metrics."""

pytestmark = pytest.mark.timeout(600)


def test_the_dashboard_has_readable_names(platform: Installation, training_job: str) -> None:
    """Actors, the deployment and jobs carry names that people can read."""
    names = {actor["name"] for actor in platform.actors()}
    assert names >= {
        "tondo:control",
        "tondo:events",
        "tondo:predictions",
        STREAM_WORKER,
    }
    assert "ServeReplica:tondo:Predictor" in {a["class_name"] for a in platform.actors()}
    (job,) = (job for job in platform.jobs() if job["submission_id"] == training_job)
    assert training_job.startswith(f"train-{FAMILY}-")
    assert job["metadata"]["model"] == FAMILY
    assert training_job == f"train-{job['metadata']['run']}"


def samples(
    platform: Installation, whose: str = "tondo_"
) -> list[tuple[str, dict[str, str], float]]:
    """The platform's own metrics, or those of Serve: name, labels, value."""
    port = platform.port("TONDO_METRICS_PORT")
    text = httpx.get(f"http://127.0.0.1:{port}/metrics", timeout=30, trust_env=False).text
    found = [sample for sample in SAMPLE.findall(text) if sample[0].startswith(whose)]
    return [(n, dict(LABEL.findall(lb or "")), float(v)) for n, lb, v in found]


def test_metrics_tell_what_happens(
    platform: Installation, served: int, bodies: Sequence[Body]
) -> None:
    """Requests, latency, feature states, stream and loop are counted on Ray's endpoint."""
    with Traffic(platform, bodies) as traffic, platform.client() as client:
        client.post(EVENTS_PATH, json=[order("ZM", n) for n in range(10)]).raise_for_status()
        client.post("/v1/models/nothing/predict", json={})
        traffic.goes_on(200)
    wanted = {
        "tondo_requests_total",
        "tondo_request_latency_ms_bucket",
        "tondo_feature_states_total",
        "tondo_busy_share",
        "tondo_stream_events_total",
        "tondo_stream_lag_seconds",
        "tondo_stream_backlog_events",
        "tondo_stream_behind_seconds",
        "tondo_reconcile_actions_total",
    }
    known = {name for metrics in load_metric_descriptions().values() for name in metrics}
    wanted |= {name for name in known if not RARE.match(name)}

    def missing_names() -> set[str]:
        names = {name for name, _, _ in samples(platform)}
        return wanted - names - {PARTS.sub("", name) for name in names}

    try:
        assert_eventually(lambda: not missing_names(), 30, "all metrics are exported")
    except AssertionError as error:
        raise AssertionError(f"not exported: {missing_names()}") from error
    found = samples(platform)
    assert {PARTS.sub("", name) for name, _, _ in found} <= known, "every one is on the dashboard"
    bounds = {float(labels["le"]) for _, labels, _ in found if "le" in labels}
    assert len([bound for bound in bounds if bound < 1.0]) >= 5, "buckets below a millisecond"
    assert_eventually(
        lambda: {"200", "404"} <= {lb.get("status") for _, lb, _ in samples(platform)},
        30,
        "both statuses are counted",
    )


@pytest.mark.thorough
def test_rays_panels_count_every_prediction(
    platform: Installation, served: int, bodies: Sequence[Body]
) -> None:
    """Serve's own metrics grow as much as ours, in a query that its panels make."""
    counted = {"route": "/v1/models/{model}/predict"}

    def predictions() -> list[float]:
        """As we count them, and as Serve does: all, those with an answer, and the others."""
        names = ("num_http_requests", "deployment_request_counter", "deployment_error_counter")
        metrics = {f"serve_{name}_total": counted for name in names}
        scraped = samples(platform, "")
        return [
            sum(v for n, each, v in scraped if n == name and labels.items() <= each.items())
            for name, labels in {"tondo_requests_total": {"route": "predict"}, **metrics}.items()
        ]

    def settled() -> list[float] | None:
        """The counts, once those of earlier requests have arrived."""
        history.append((time.monotonic(), predictions()))
        now, counts = history[-1]
        changed = max((at for at, earlier in history if earlier != counts), default=history[0][0])
        return counts if now - changed > _EXPORT_SECONDS else None

    history: list[tuple[float, list[float]]] = []
    before = wait_until(settled, 90, "the counts are at rest")
    with Traffic(platform, bodies) as traffic:
        traffic.goes_on(100)

    def are_equal() -> bool:
        ours, all_of_them, good, bad = map(sub, predictions(), before)
        return 100 <= ours == all_of_them == good + bad

    assert_eventually(are_equal, 60, "Serve's panels show all predictions")


@pytest.fixture
def prometheus(platform: Installation, tmp_path: Path) -> Iterator[str]:
    """A Prometheus started as the docs say, where the platform expects one."""
    found = shutil.which("prometheus")
    if found is None:
        assert "CI" not in os.environ, "prometheus is missing"
        pytest.skip("prometheus is not installed")
    url = platform.environment["TONDO_METRICS_PROMETHEUS_URL"]
    platform.tondo("metrics", "export", str(tmp_path / "monitoring"))
    config = f"--config.file={tmp_path / 'monitoring' / 'prometheus.yaml'}"
    listen = f"--web.listen-address={url.removeprefix('http://')}"
    log = (tmp_path / "prometheus.log").open("wb")
    command = [found, config, listen, f"--storage.tsdb.path={tmp_path / 'data'}"]
    with subprocess.Popen(command, stdout=log, stderr=log) as process, log:
        yield url
        process.terminate()


@pytest.mark.thorough
def test_rays_charts_find_prometheus(platform: Installation, served: int, prometheus: str) -> None:
    """It reads the metrics of every node by what was exported, and Ray's dashboard asks it."""
    query = {"query": "ray_tondo_busy_share"}

    def shares() -> list[Any]:
        with suppress(httpx.TransportError):
            answer = httpx.get(f"{prometheus}/api/v1/query", params=query, trust_env=False)
            return list(answer.json()["data"]["result"]) if answer.is_success else []
        return []

    wait_until(shares, 120, "the replicas report their load")
    health = platform.ray("api/prometheus_health")
    assert health["result"], health
    told = httpx.get(f"{prometheus}/api/v1/rules", trust_env=False).json()["data"]["groups"]
    assert {rule["health"] for group in told for rule in group["rules"]} <= {"ok", "unknown"}


@pytest.mark.thorough
def test_no_label_grows_with_keys_or_models(
    platform: Installation, served: int, bodies: Sequence[Body]
) -> None:
    """The platform's labels are few and fixed, and none holds a key, a model or a feature."""
    with Traffic(platform, bodies) as traffic:
        traffic.goes_on(100)
    found = wait_until(lambda: samples(platform), 30, "metrics are there")
    own = [{k: v for k, v in labels.items() if k not in RAYS} for _, labels, _ in found]
    assert {name for labels in own for name in labels} <= OURS
    values = {value for labels in own for name, value in labels.items() if name not in NUMBERS}
    keys = {value for body in bodies for value in body["entities"].values()}
    assert not values & (keys | {FAMILY, SERVICE, "1"})
    assert len(values) < 40


def test_the_control_api_answers_beside_predictions(platform: Installation, served: int) -> None:
    """It shows what the command line shows, and records who gave an order."""
    with platform.client() as client:
        shown = client.get(f"/api/v1/resources/{DEPLOYMENT}").json()
        assert shown == platform.data("describe", DEPLOYMENT)
        label = {"labels": {"seen": "yes"}}
        path = f"/api/v1/models/{FAMILY}:{served}/labels"
        assert client.patch(path, json=label).json()["labels"]["seen"] == "yes"
        latest = client.get("/api/v1/audit", params={"of": FAMILY}).json()[-1]
        assert (latest["actor"], latest["what"]) == ("key:operator", "seen=yes")
    with platform.client("guess") as stranger:
        assert stranger.get("/api/v1/status").status_code == 401


@pytest.mark.thorough
@pytest.mark.newest_ray
def test_everything_listens_on_loopback(platform: Installation) -> None:
    """All sockets of all its processes, including HAProxy's status pages."""
    pids = {process.pid for process in platform.processes()}
    listening = [
        connection.laddr
        for connection in psutil.net_connections("inet")
        if connection.pid in pids and connection.status == psutil.CONN_LISTEN
    ]
    names = ("HTTP", "RAY", "SERVING_GRPC", "SERVING_HAPROXY_METRICS", "SERVING_HAPROXY_STATS")
    assert {platform.port(f"TONDO_{name}_PORT") for name in names} <= {a.port for a in listening}
    outside = [a for a in listening if a.ip not in ("127.0.0.1", "::1", "::ffff:127.0.0.1")]
    assert outside == []


def arguments(body: Body) -> list[str]:
    """A request as the options of ``tondo features get``."""
    keys = [f"--key={name}={value}" for name, value in body["entities"].items()]
    return [*keys, *(f"--request={name}={value}" for name, value in body["request"].items())]


@pytest.mark.thorough
def test_a_tier_apart_has_its_own_replicas(
    platform: Installation, served: int, bodies: Sequence[Body]
) -> None:
    """Its path is there, and sends on who asks it for a model of another tier."""
    assert running(platform)["predictor replicas, tier 1"] == ("2", "2")
    path = f"/v1/models/{FAMILY}/predict"
    with platform.client() as client:
        assert client.get("/t1/v2/health/live").status_code == 200
        sent_on = client.post(f"/t1{path}?explain=1", json=bodies[0])
        assert (sent_on.status_code, sent_on.headers["location"]) == (308, f"{path}?explain=1")
        answer = client.post(f"/t1{path}", json=bodies[0], follow_redirects=True)
    assert answer.status_code == 200, answer.text
    assert answer.json()["model"]["version"] == served


@pytest.mark.thorough
def test_features_get_shows_what_was_served(
    platform: Installation, served: int, bodies: Sequence[Body]
) -> None:
    """The command line and the service name the same values and states."""
    body = bodies[3]
    told = platform.data("features", "get", SERVICE, *arguments(body), "--explain")
    with platform.client() as client:
        answer = client.post(f"/v1/features/{SERVICE}", json=body)
    assert answer.status_code == 200, answer.text
    assert set(told) >= {"values", "states", "provenance"}
    (row,) = answer.json()["rows"]
    assert (row["values"], row["states"]) == (told["values"], told["states"])
    past = ("--at", (TODAY - timedelta(days=20)).isoformat())
    then = platform.data("features", "get", SERVICE, *arguments(body), *past)
    assert then["values"]["buying__orders_30d"] > 0, "the past is answered from the lake"


@pytest.mark.thorough
def test_commands_say_the_same_in_every_form(platform: Installation, served: int) -> None:
    """Tables for people, JSON and YAML for programs; what is there is in all of them."""
    status = {row["process"]: row for row in platform.data("status")}
    assert all(row["running"] not in ("down", "not answering") for row in status.values()), status
    assert status[DEPLOYMENT]["running"] == f"version {served}"
    assert status["ray"]["why"].count("MiB") == 1
    assert DEPLOYMENT in platform.tondo("status")
    described = platform.data("describe", "Deployment", FAMILY)
    assert described["status"]["phase"] == "Steady"
    assert described["events"][0]["action"] == "create"
    assert yaml.safe_load(platform.tondo("describe", DEPLOYMENT, "-o", "yaml")) == described
    assert FAMILY in platform.tondo("get", "Deployment")
    why = platform.tondo("why", DEPLOYMENT)
    assert why.startswith(f"{DEPLOYMENT}: Steady\n")
    assert f"version {served} is served" in why


@pytest.mark.thorough
def test_wait_says_what_it_waited_for(platform: Installation, served: int) -> None:
    """A condition that holds exits 0; one that does not exits 1 with where it is and a hint."""
    assert platform.tondo("wait", DEPLOYMENT, "--for", "Ready") == f"{DEPLOYMENT} is Ready\n"
    told = platform.tondo("wait", DEPLOYMENT, "--for", "Pending", "--timeout", "0.1", exits=1)
    assert "is not Pending after 0.1 s, but Steady" in told
    assert "Hint: " in told
    assert "Hint: " in platform.tondo("wait", "Deployment/none", "--for", "Ready", exits=1)
