"""A batch of customers is erased while events and predictions keep coming."""

from __future__ import annotations

import csv
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import httpx
import pytest

from tests.scenarios.support import CONTROL
from tests.servers.kafka import kafka_server
from tests.servers.redis import redis_server
from tests.support.app.erasure_world import held
from tests.support.app.installation import (
    REPLICA,
    Installation,
    assert_eventually,
    installed,
    wait_until,
)
from tests.support.app.shop import (
    EVENTS_PATH,
    PROJECT,
    STREAM_WORKER,
    order,
    orders_in_lake,
    prepare_home,
    request_bodies,
    write_project,
)
from tests.support.app.traffic import Pushing, Traffic, ask
from tondo.app.installation.home import Home
from tondo.app.installation.pending_erasures import read_pending, runner_lock

pytestmark = [
    pytest.mark.thorough,
    pytest.mark.release,
    pytest.mark.cluster,
    pytest.mark.timeout(1500),
]

DEFINITIONS = """
size = f.Entity("size", key="items", type=int)
sizes = f.FeatureView("sizes", entity=size, source=orders,
                      features={"n": f.count(), "buyer": f.last(f.col("customer_id"))})
totals = f.FeatureView("totals", entity=customer, source=orders, features={"n": f.count()})
by_size = f.FeatureService("by_size", [sizes])
by_customer = f.FeatureService("by_customer", [totals])
"""
LEAVERS = [f"leaving-customer-{number:04d}" for number in range(2_000)]
PROCESSES = (REPLICA, CONTROL, STREAM_WORKER, "tondo:events", "tondo:predictions")


@pytest.fixture(params=["embedded", "servers"])
def shop(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Installation]:
    """A running shop with a view of order sizes, which counts and names customers."""
    with ExitStack() as stack:
        settings = {}
        if request.param == "servers":
            for name in ("redis", "kafka"):
                (tmp_path / name).mkdir()
            kafka = stack.enter_context(kafka_server(tmp_path / "kafka"))
            redis = stack.enter_context(redis_server(tmp_path / "redis"))
            settings = {
                "TONDO_ONLINE_STORE": "redis",
                "TONDO_ONLINE_REDIS_URL": redis.url,
                "TONDO_ONLINE_DEADLINE_S": "10",
                "TONDO_ONLINE_CACHE_ACTORS": "1",
                "TONDO_STREAM_LOG": "kafka",
                "TONDO_STREAM_LOG_TIMEOUT_S": "60",
                "TONDO_STREAM_KAFKA_SERVERS": kafka.servers,
                "TONDO_STREAM_CHECKPOINT_DIR": str(tmp_path / "checkpoints"),
            }
        folder = tmp_path / PROJECT
        write_project(folder)
        with (folder / "definitions.py").open("a") as file:
            file.write(DEFINITIONS)
        shop = replace(stack.enter_context(installed(tmp_path, **settings)), folder=folder)
        prepare_home(shop)
        for view in ("sizes", "totals"):
            shop.tondo("features", "materialize", view)
        shop.tondo("up")
        body = request_bodies(folder)[0]
        with shop.client() as client:
            wait_until(lambda: ask(client, body).status == 200, 300, "the model answers")
        wait_until(lambda: all(map(shop.pids, PROCESSES)), 300, "all actors run")
        yield shop


def read(client: httpx.Client, service: str, **key: object) -> list[Any]:
    """An entity's feature values, from a replica and through its caches."""
    response = client.post(f"/v1/features/{service}", json={"entities": key})
    assert response.status_code == 200, response.text
    return list(response.json()["rows"][0]["values"].values())


def test_a_batch_is_erased_without_a_restart_or_a_failed_request(shop: Installation) -> None:
    """The keys are hidden at once, a killed command is taken over, and no other event is lost."""
    home, bodies = Home(shop.home), request_bodies(shop.folder)
    old_customer, keys = bodies[0]["entities"]["customer_id"], shop.folder.parent / "keys.csv"
    keys.write_text("\n".join(["customer_id", *LEAVERS]))
    bodies = [*bodies[1:4], {**bodies[0], "entities": {"customer_id": LEAVERS[0]}}]
    erase = ("features", "erase", "customer", "--yes")
    with shop.client() as client:
        events = [order(name, 0) for name in LEAVERS]
        events += [order(name, 1) | {"items": 99} for name in ("staying", LEAVERS[0])]
        assert client.post(EVENTS_PATH, json=events).status_code == 200
        shop.tondo("features", "materialize", "totals")
        assert read(client, "by_size", items=99) == [2, LEAVERS[0]]
        assert read(client, "by_customer", customer_id=LEAVERS[0]) == [2]
        pids = [shop.pids(name) for name in PROCESSES]
        with Traffic(shop, bodies[:3], 2, 0.2) as traffic, Pushing(shop, "busy", 0.4) as pushing:
            with Traffic(shop, bodies[3:], 1, 0.2) as leaver_traffic:
                leaver_traffic.goes_on(5)
                with runner_lock(home):  # nothing is rewritten yet
                    first = shop.data(*erase, "--keys", str(keys), "--no-wait")
                    assert read(client, "by_customer", customer_id=LEAVERS[0]) == [0]
                    assert read(client, "by_size", items=99) == [None, None]
                    late_events = [order(LEAVERS[1], 2), order("staying", 2)]
                    receipt = client.post(EVENTS_PATH, json=late_events).json()
                    assert (receipt["events"], receipt["dropped"]) == (1, 1)
                    command = [
                        shop.python,
                        "-m",
                        "tondo",
                        *erase,
                        f"--key=customer_id={old_customer}",
                    ]
                    process = subprocess.Popen(command, cwd=shop.folder, env=dict(shop.environment))
                    wait_until(lambda: len(read_pending(home).requests) == 2, 120, "two requests")
                try:
                    wait_until(
                        lambda: read_pending(home).stale_views, 300, "the rewrite", max_pause_s=0.1
                    )
                finally:
                    process.kill()
                    process.wait()
            assert_eventually(lambda: is_finished(home), 600, "a job finishes the erasure")
            states = shop.data("features", "erasures")
            assert [(s["state"], s["problems"]) for s in states] == [("done", [])] * 2
            assert (states[1]["erasure"], states[1]["keys"]) == (first["erasure"], len(LEAVERS))
        assert (traffic.failures, leaver_traffic.failures) == ({}, {})
        assert set(pushing.statuses.values()) == {200}
        assert all(
            old and old <= shop.pids(name) for name, old in zip(PROCESSES, pids, strict=True)
        )

        shop.tondo("features", "materialize", "buying")  # waits until the stream is processed
        assert orders_in_lake(shop, "busy") == Counter(pushing.acknowledged)
        assert read(client, "by_customer", customer_id="busy") == [len(pushing.acknowledged)]
        history = csv.DictReader((shop.folder / "data/orders.csv").read_text().splitlines())
        counts = Counter(int(row["items"]) for row in history if row["customer_id"] != old_customer)
        counts[1] += len(pushing.acknowledged) + 1
        assert {items: read(client, "by_size", items=items)[0] for items in counts} == counts
        assert read(client, "by_size", items=99) == [1, "staying"]
        for customer in (old_customer, LEAVERS[0]):
            assert read(client, "by_customer", customer_id=customer) == [0]

        # Afterward, the key is a new customer, who can be erased again.
        assert client.post(EVENTS_PATH, json=order(LEAVERS[1], 3)).json()["events"] == 1
        proof = shop.data(*erase, f"--key=customer_id={LEAVERS[1]}")
        assert (proof["complete"], proof["rebuiltViews"]) == (True, ["sizes"])
    shop.tondo("down")
    for folder in (shop.home, shop.folder.parent / "checkpoints"):
        assert held(folder, "leaving-customer-") == []


def is_finished(home: Home) -> bool:
    """Whether no request is pending. Fails as soon as one has failed."""
    requests = read_pending(home).requests.values()
    if errors := [request.error for request in requests if request.error]:
        pytest.fail(errors[0])
    return not requests
