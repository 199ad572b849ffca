"""The manual's page works as printed, and a real follower survives outages and kills."""

from __future__ import annotations

import signal
import subprocess
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime

import httpx
import pytest

from tests.servers.fault_proxy import fault_proxy
from tests.support.app.installation import assert_eventually, installed, wait_until
from tests.support.app.manual import Reader, blocks, is_shown
from tests.support.ports import free_port
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(900)]
BODY = {"entities": {"customer_id": "c7"}, "request": {"amount": 120.0, "items": 3}}
STREAM = """sed -i 's/event_time="returned_at",/&stream="returns",/' definitions.py"""


@pytest.fixture(scope="module")
def platform(tmp_path_factory):
    """The platform after the page's commands. Its returns arrive as a stream."""
    folder = tmp_path_factory.mktemp("edge")
    with installed(folder, TONDO_HTTP_API="on", TONDO_ONLINE_CACHE_S="0") as platform:
        reader, ports = Reader(platform, folder / "shell"), (free_port(), free_port())
        for block in blocks("guides/edge"):
            text = block.text.replace("8100", str(ports[0])).replace("8200", str(ports[1]))
            text = text.replace("tondo serve", "TONDO_SERVING_GRPC_PORT=0 tondo serve")
            printed = reader.follow(
                replace(block, text=text.replace("cd shop", f"cd shop; {STREAM}"))
            )
            assert block.output is None or is_shown(printed, block.output), printed
        yield replace(platform, folder=folder / "shop")


@contextmanager
def follower(platform, url, key, home):
    """Runs a follower, and yields its process and a client."""
    port = free_port()
    variables = {"TONDO_HOME": str(home), "TONDO_API_KEY": key, "TONDO_SERVING_GRPC_PORT": "0"}
    command = [platform.python, "-m", "tondo", "serve", "--follow", url, "--port", str(port)]
    command += ["--deployment", "returns", "--name", "store-1", "--poll", "200ms"]
    with (
        subprocess.Popen(command, env={**platform.environment, **variables}) as process,
        platform.client() as client,
    ):
        client.base_url = f"http://127.0.0.1:{port}"
        try:
            wait_until(lambda: is_up(client) or process.poll() is not None, 60, "the follower")
            yield process, client
        finally:
            process.kill()


def is_up(client):
    try:
        return client.get("/healthz").is_success
    except httpx.TransportError:
        return False


def predict(client, request_id="other", **options):
    headers = {"x-request-id": request_id, **options}
    return client.post("/v1/models/returns/predict?explain=1", json=BODY, headers=headers).json()


def returns(client):
    return predict(client)["provenance"][0]["returning__returns_30d"]["value"]


def logged_ids(platform):
    lake = Platform(load_settings(environ=platform.environment)).lake()
    if (table := "lake.predictions_shop_returns") not in lake.tables():
        return []
    ids = lake.scan(table, columns=["request_id"])[0].to_pylist()
    return sorted(each for each in ids if each.startswith("edge-"))


def test_a_follower_that_was_cut_off_and_killed_catches_up(platform, tmp_path):
    key = platform.api.create_key("store-1", only=["follow/returns"])
    old_key = {"Authorization": f"Bearer {platform.api.create_key('app')}"}
    with fault_proxy(platform.port("TONDO_HTTP_PORT")) as link, platform.client() as central:
        url, sent = f"http://127.0.0.1:{link.port}", []

        def send(client, count):
            for _ in range(count):
                sent.append(f"edge-{len(sent):03}")
                assert predict(client, sent[-1])["degradation"]["level"] == 0

        with follower(platform, url, key, tmp_path) as (process, client):
            assert predict(client, **old_key)["predictions"] == predict(central)["predictions"]
            before = returns(client)
            now = datetime.now(UTC).isoformat()
            event = {"order_id": "new", "customer_id": "c7", "returned_at": now}
            assert central.post("/v1/sources/returns/events", json=[event]).is_success
            assert_eventually(lambda: returns(client) == before + 1, 60, "the event is followed")
            link.fault = "refused"
            send(client, 50)
            counter = 'ray_tondo_requests_total{route="predict",status="200"}'
            wait_until(lambda: counter in client.get("/metrics").text, 30, "its metrics")
            for name in ("silence_s", "unsent_bytes", "dropped_predictions"):
                assert f"ray_tondo_follower_{name}" in client.get("/metrics").text
            spool = tmp_path / "follower" / "run" / "predictions"
            last_id = sent[-1].encode()
            wait_until(
                lambda: any(last_id in f.read_bytes() for f in spool.glob("*/*.records")),
                30,
                "the log",
            )
            process.kill()

        platform.tondo("train", "shop.returns", "--local", "--set", "rounds=5")
        platform.tondo("models", "promote", "shop.returns:2", "--force", "--reason", "a test")
        wait_until(lambda: predict(central)["model"]["version"] == 2, 120, "version 2")
        platform.api.revoke_key("app")

        with follower(platform, url, key, tmp_path) as (process, client):
            assert predict(client, **old_key)["model"]["version"] == 1
            send(client, 50)
            link.fault = ""
            wait_until(lambda: predict(client)["model"]["version"] == 2, 60, "the promotion")
            assert predict(client)["predictions"] == predict(central)["predictions"]
            assert_eventually(
                lambda: predict(client, **old_key).get("status") == 401, 10, "the key"
            )
            send(client, 50)
            process.send_signal(signal.SIGTERM)
            assert process.wait(60) == 0
        assert logged_ids(platform) == sent

        with follower(platform, url, key, tmp_path) as (process, client):
            arguments = "features", "erase", "customer", "--key", "customer_id=c7", "--yes"
            proof = platform.data(*arguments)
            assert proof["unconfirmedFollowers"] == ["store-17"]  # the manual's, which was stopped
            assert (returns(client), [*proof["confirmedFollowers"]]) == (0, ["store-1"])
            platform.tondo("followers", "remove", "store-1")
            assert process.wait(60) == 1
