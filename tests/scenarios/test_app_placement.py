"""A streamed view moves to Redis and back while the platform takes events and serves requests."""

import threading
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from tests.servers.redis import redis_server
from tests.support.app.installation import assert_eventually, installed, wait_until
from tests.unit.conftest import PROJECT

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1500)]

DEFINITIONS = """
from tondo.features import Entity, FeatureService, FeatureView, Source, count

card = Entity("card", key="card")
taps = Source("taps", table="lake.taps", stream="taps", event_time="at", event_id="id",
              schema={"id": str, "card": str, "at": "time"})
hot = FeatureView("hot", entity=card, source=taps, features={"n": count()})
cold = FeatureView("cold", entity=card, source=taps, features={"n": count()})
both = FeatureService("both", [hot, cold])
"""
SCHEDULE = """apiVersion: tondo/v1
kind: Schedule
metadata: {{name: {view}.refresh}}
spec: {{view: {view}, cron: "* * * * *"}}
"""
EVENT_TIME = "2020-01-01T00:00:00Z"


def read_counts(client):
    response = client.post(
        "/v1/features/both?explain=1",
        json={"entities": {"card": "a"}},
        headers={"x-request-timeout-seconds": "20"},
    )
    assert response.status_code == 200, response.text
    provenance = response.json()["rows"][0]["provenance"]
    return [provenance[f"{view}__n"]["value"] for view in ("hot", "cold")]


def send_event(client, card, event_id):
    event = {"id": event_id, "card": card, "at": EVENT_TIME}
    try:
        return client.post("/v1/sources/taps/events", json=event).is_success
    except httpx.ReadTimeout:
        return False


def send_and_read(platform, stop, restarting):
    """Checks that no count is missing, decreases or runs ahead. Returns the number of events."""
    total, previous_counts, is_accepted = 1, [1, 1], True
    with platform.client() as client:
        while not stop.wait(0.05) or not is_accepted:
            total += is_accepted
            was_restarting = restarting.is_set()  # a restart pauses intake, but a move must not
            is_accepted = send_event(client, "a", str(total))
            assert is_accepted or was_restarting or restarting.is_set()
            counts = read_counts(client)
            assert None not in counts
            assert all(a <= b <= total for a, b in zip(previous_counts, counts, strict=True))
            previous_counts = counts
    return total


def finished_loads(platform):
    jobs = [job for job in platform.jobs() if str(job["submission_id"]).startswith("materialize-")]
    return jobs if [job["status"] for job in jobs] == ["SUCCEEDED"] * 2 else None


def test_a_streamed_view_moves_under_load(tmp_path):
    config, project = tmp_path / "settings.yaml", tmp_path / "shop"
    config.write_text("online: {cache_s: 0}")
    project.mkdir()
    (project / "definitions.py").write_text(DEFINITIONS)
    (project / "project.yaml").write_text(PROJECT)
    (tmp_path / "taps.csv").write_text(f"id,card,at\n1,a,{EVENT_TIME}\n")
    variables = {
        "TONDO_CONFIG": str(config),
        "TONDO_SERVING_REPLICAS": "1",
        "TONDO_HTTP_API": "off",
    }
    with redis_server(tmp_path) as redis, installed(tmp_path, **variables) as platform:
        stop, restarting = threading.Event(), threading.Event()

        def wait_for_stream():
            wait_until(lambda: platform.pids("StreamWorker"), 180, "the worker is running")
            with platform.client() as client:
                wait_until(lambda: send_event(client, "b", "probe"), 180, "events are accepted")

        def restart(store):
            restarting.set()
            stores = f"other_stores: redis, redis_url: '{redis.url}'"
            config.write_text(f"online: {{{stores}, placement: hot={store}}}")
            assert "online.placement" in platform.tondo("restart")
            wait_for_stream()
            restarting.clear()

        platform.tondo("apply", str(project), "--yes")
        platform.tondo("features", "ingest", "taps", "taps.csv")
        platform.tondo("features", "materialize", "hot", "cold")
        platform.tondo("up")
        wait_for_stream()
        with ThreadPoolExecutor() as threads:
            traffic = threads.submit(send_and_read, platform, stop, restarting)
            try:
                restart("redis")
                status = platform.run(platform.python, "-m", "tondo", "status").stdout
                assert "hot has not moved from embedded to redis" in status
                hot, _ = platform.data("features", "materialize", "hot", "cold")
                assert "to the redis store" in hot["fullLoadReason"]
                assert not traffic.done(), traffic.result()
                restart("embedded")
                for view in ("hot", "cold"):
                    (project / f"{view}.yaml").write_text(SCHEDULE.format(view=view))
                platform.tondo("apply", str(project), "--yes")
                jobs = wait_until(lambda: finished_loads(platform), 400, "both loads have run")
                assert max(job["start_time"] for job in jobs) < min(job["end_time"] for job in jobs)
                redis.process.kill()
            finally:
                restarting.clear()
                stop.set()
        total = traffic.result()
        assert total > 100
        with platform.client() as client:
            assert_eventually(lambda: read_counts(client) == [total] * 2, 60, "all events count")
