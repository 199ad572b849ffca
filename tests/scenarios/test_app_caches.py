"""A platform with feature-cache actors: started by ``up``, used by replicas, missed by nobody."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from typing import Any

import httpx
import pytest

from tests.scenarios.support import ALERT_S, stopped
from tests.servers.fault_proxy import FaultProxy, fault_proxy
from tests.servers.redis import redis_server
from tests.support.app.installation import Installation, assert_eventually, installed, wait_until
from tests.unit.conftest import DEFINITIONS, PROJECT

pytestmark = [
    pytest.mark.release,
    pytest.mark.cluster,
    pytest.mark.redis,
    pytest.mark.timeout(1200),
]
ACTORS = ("tondo:cache:0", "tondo:cache:1")


@pytest.fixture(scope="module")
def proxy(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FaultProxy]:
    """What stands before the Redis with the online store."""
    with redis_server(tmp_path_factory.mktemp("redis")) as redis, fault_proxy(redis.port) as opened:
        yield opened


@pytest.fixture(scope="module")
def shop(proxy: FaultProxy, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installation]:
    """A small shop online, behind two cache actors."""
    tmp_path = tmp_path_factory.mktemp("shop")
    store = {
        "TONDO_HTTP_API": "on",
        "TONDO_ONLINE_CACHE_ACTORS": "2",
        "TONDO_ONLINE_STORE": "redis",
        "TONDO_ONLINE_REDIS_URL": f"redis://127.0.0.1:{proxy.port}/0",
    }
    with installed(tmp_path, **store) as found:
        project = tmp_path / "shop"
        project.mkdir()
        (project / "definitions.py").write_text(DEFINITIONS)
        (project / "project.yaml").write_text(PROJECT)
        payments = tmp_path / "payments.csv"
        rows = [f"c{i},{i}.5,2013-11-01T10:00:00Z" for i in range(40)]
        payments.write_text("\n".join(["card,amount,paid_at", *rows]) + "\n")
        found.tondo("up")
        found.tondo("apply", str(project), "--yes")
        found.tondo("features", "ingest", "payments", str(payments))
        found.tondo("features", "materialize", "spending")
        yield found


def asked(client: httpx.Client, card: str) -> tuple[int, str | None]:
    """The status of an answer, and which tier had it."""
    answer: Any = client.post(
        "/v1/features/fraud", params={"explain": "1"}, json={"entities": {"card": card}}
    )
    if answer.status_code != 200:
        return answer.status_code, None
    (row,) = answer.json()["rows"]
    told = row["provenance"]["spending__count_3h"]
    assert (told["value"], told["state"]) == (0, "empty"), told
    return answer.status_code, told["tier"]


def test_cache_actors_serve_all_replicas(shop: Installation) -> None:
    """What one replica asked for the other gets from an actor; who is killed comes back."""
    with shop.client() as client:
        wait_until(lambda: asked(client, "c0")[0] == 200, 60, "the service is there")

        def is_shared() -> bool:
            return "cache actor" in {asked(client, f"c{i}")[1] for i in range(40) for _ in "12"}

        assert_eventually(is_shared, 60, "a replica gets what the other one asked for")
        pid = shop.pid(ACTORS[0])
        os.kill(pid, signal.SIGKILL)
        assert {asked(client, f"c{i}")[0] for i in range(40)} == {200}
        wait_until(lambda: shop.pids(ACTORS[0]) - {pid}, 60, "the actor is back")


def test_a_silent_store_is_told(shop: Installation, proxy: FaultProxy) -> None:
    """On the home page alone, for as long as it is silent."""
    assert stopped(shop) == set()
    proxy.fault = "black hole"
    try:
        found = wait_until(lambda: stopped(shop), ALERT_S, "it is on the home page")
    finally:
        proxy.fault = ""
    assert found == {"Platform/online-store"}
    wait_until(lambda: not stopped(shop), 60, "it answers again")
