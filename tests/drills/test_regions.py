"""The first of two regions is cut off and lost, and the manual's runbook moves its work."""

from __future__ import annotations

import re
import threading
import time
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime

import httpx
import orjson
import pytest

from tests.support.app.installation import assert_eventually, wait_until
from tests.support.app.regions import BucketReplication, two_regions
from tests.support.paths import ROOT

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1800)]
PATIENCE = 300
SHOP = """
tondo init shop
cd shop
sed -i 's/event_time="returned_at",/&stream="returns",/' definitions.py
tondo deploy
tondo train shop.returns --local --set rounds=5
"""
LOGGED_IDS = """python -c '
from tondo.app.installation.compose import open_platform
ids = open_platform().lake().scan("lake.predictions_shop_returns", columns=["request_id"])[0]
print(*sorted(each for each in ids.to_pylist() if each.startswith("drill-")))'
"""
BODY = {"entities": {"customer_id": "c7"}, "request": {"amount": 120.0, "items": 3}}


def runbook(heading):
    """Returns the blocks of commands under one of the manual's headings."""
    page = (ROOT / "docs" / "operate" / "regions.md").read_text()
    section = re.search(rf"^#+ {heading}\n(.*?)^#+ ", page, re.M | re.S)[1]
    return re.findall(r"^```console\n(.*?)^```", section, re.M | re.S)


def predict(client, request_id="probe"):
    path, headers = "/v1/models/returns/predict?explain=1", {"x-request-id": request_id}
    return client.post(path, json=BODY, headers=headers).raise_for_status().json()


def returns(client):
    return predict(client)["provenance"][0]["returning__returns_30d"]["value"]


def send_return(url, client, order):
    event = {"order_id": order, "customer_id": "c7", "returned_at": datetime.now(UTC).isoformat()}
    return client.post(f"{url}/v1/sources/returns/events", json=[event]).is_success


def responds(client):
    with suppress(httpx.HTTPError):
        return predict(client)
    return None


@contextmanager
def traffic(client):
    """Sends five requests a second. Yields the ids of the answered ones, and any failures."""
    answered, failures, stop = [], [], threading.Event()

    def run():
        while not stop.wait(0.2):
            request_id = f"drill-{len(answered) + len(failures):05}"
            try:
                degradation = predict(client, request_id)["degradation"]
                assert degradation["level"] < 2, degradation
                answered.append(request_id)
            except (AssertionError, httpx.HTTPError) as error:
                failures.append((request_id, time.strftime("%X"), repr(error)))

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield answered, failures
    finally:
        stop.set()
        thread.join()


def test_the_second_region_takes_over_and_the_first_cannot_write(record_property):
    with two_regions() as (east, west), BucketReplication(east, west) as replication:
        assert "no region is the primary" in east.shell("tondo up", fails=True)
        east.shell(runbook("Set up the standby")[0])
        assert "east is the primary" in west.shell("tondo up", fails=True)
        east.shell(SHOP)
        key, signing_key = east.shell(
            "tondo keys create west --only follow/returns 2> /dev/null; tondo followers signing-key"
        ).split()
        follower = west.launch(
            *("tondo", "serve", "--follow", east.url, "--follow", west.url),
            *("--deployment", "returns", "--name", "west-1", "--trust", signing_key),
            TONDO_API_KEY=key,
            TONDO_HOME=str(west.folder / "follower"),
            TONDO_CONFIG=str(west.folder / "follower.yaml"),
        )
        operator_key = (east.folder / "home" / "keys" / "operator").read_text().strip()
        client = httpx.Client(
            base_url=f"http://{west.machine.address}:8100",
            headers={"Authorization": f"Bearer {operator_key}"},
            timeout=20,
            trust_env=False,
        )
        follower.wait(lambda: responds(client), PATIENCE)
        before = returns(client)
        wait_until(lambda: send_return(east.url, client, "first"), PATIENCE, "the event is taken")
        assert_eventually(lambda: returns(client) == before + 1, PATIENCE, "it reaches the west")

        with closing(client), traffic(client) as (answered, failures):
            wait_until(lambda: has_standby_copy(east, "keys/signing"), PATIENCE, "the home's copy")
            east.route_to(west, is_open=False)
            west.route_to(east, is_open=False)
            replication.stop()
            # The first region is alive, but must stop on its own.
            wait_until(lambda: not send_return(east.url, client, "first"), PATIENCE, "the fence")
            assert "may not write" in east.shell("tondo keys create late", fails=True)
            wait_until(lambda: "may not write" in east.shell("tondo alerts list"), 60, "the alert")
            east.machine.cut_power()

            takeover, repair = runbook("Fail over")
            start = time.monotonic()
            west.shell(takeover)
            west.shell("tondo models promote shop.returns:2 --force --reason 'the drill'")
            record_property("seconds_until_changes_work", seconds := time.monotonic() - start)
            wait_until(lambda: predict(client)["model"]["version"] == 2, PATIENCE, "version 2")
            west.shell(repair)
            wait_until(lambda: send_return(west.url, client, "second"), PATIENCE, "events work")
            assert_eventually(lambda: returns(client) == before + 2, PATIENCE, "both events count")

            east.machine.start()
            east.route_to(west, is_open=False)
            east.start_servers()
            assert "west does not respond" in east.shell("tondo up", fails=True)
            east.route_to(west, is_open=True)
            west.route_to(east, is_open=True)
            inspect, rejoin = runbook("Bring the lost region back")
            wait_until(lambda: "primary: west" in east.shell(inspect), PATIENCE, "the link is back")
            for command in (
                "up",
                "features materialize buying",
                "train shop.returns --local",
                "models promote shop.returns:2 --force --reason late",
                "keys create k",
            ):
                assert "west is the primary" in east.shell(f"tondo {command}", fails=True)
            wait_until(lambda: "east, west" in west.shell("tondo region status"), PATIENCE, "east")
            west.shell(rejoin)
            assert returns(client) == before + 2

        print(f"{len(answered)} answered, {len(failures)} failed; changes after {seconds:.0f} s")
        assert failures == []
        assert seconds <= 300
        assert_eventually(lambda: west.shell(LOGGED_IDS).split() == answered, 120, "the whole log")
        (listed,) = orjson.loads(west.shell("tondo followers list -o json"))
        assert (listed["state"], listed["models"]) == ("following", {"returns": 2})


def has_standby_copy(region, path):
    """Whether the copy of the home in the object storage has a file, and the follower's key."""
    script = f"""python -c '
from tondo.app.cluster.backup.service import standby
from tondo.app.installation.compose import open_platform
storage = standby._standby_storage(open_platform().settings)
for name in standby.list_remote_backups(storage)[-1:]:
    print(b"{path}" in (storage.read(name + "/" + standby.DIGESTS_FILE) or b""))'
"""
    return "True" in region.shell(script)
