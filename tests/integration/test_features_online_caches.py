"""Shared caches with real servers and actors: they fail one after the other, and all come back."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from redis import Redis as Client

from tests.servers.cassandra import CassandraNode
from tests.servers.redis import RedisServer, redis_server
from tests.support.app.direct_erasure import erase, parse_subject
from tests.support.app.online_jobs import LIBRARY, NOON, VIEW, nothing, plan
from tests.support.features.online_commands import installation
from tests.support.features.online_promises import FIRST
from tests.support.features.online_promises import VIEW as VIEW_ID
from tests.support.features.online_redis import wait_for
from tests.unit.conftest import Exporter
from tondo.actors.online.cache_pool import CachePool
from tondo.actors.online.feature_cache import start_feature_cache
from tondo.app.cluster.lifecycle.service.actor_factories import build_cache
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.data.features.service.online import materialize
from tondo.app.installation.actor_names import cache_actor_names
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.diagnostics.service.doctor import run_doctor_checks
from tondo.features.definitions.serial import to_data
from tondo.features.durations import SECOND
from tondo.features.system.clock import SystemClock
from tondo.features.testing import ManualClock
from tondo.serving.models.desired import DesiredState


class Replica:
    """A replica of an installation, asked as over HTTP."""

    def __init__(self, platform: Platform) -> None:
        made = create_replica(platform, Exporter())
        made.set_models(DesiredState((), (to_data(plan()),), 1))
        self._predictor, self._changes = made.predictor, made.changes

    def ask(self, key: str) -> tuple[str, str | None]:
        """The state of a stored feature on the wire, and which tier had it."""
        self._changes.poll()
        body = {"entities": {"k": key, "b": 1, "prev_k": None}, "request": {"limit": 1.0}}
        answer: Any = self._predictor.features("svc", body, "r", explain=True)
        told = answer["rows"][0]["provenance"]["spent__mean"]
        return told["state"], told["tier"]


@pytest.fixture
def redis(tmp_path: Path) -> Iterator[RedisServer]:
    """A Redis to be killed."""
    with redis_server(tmp_path) as started:
        yield started


def passed(platform: Platform, seconds: int) -> None:
    """So much time goes by."""
    assert isinstance(platform.clock, ManualClock)
    platform.clock.advance(seconds * SECOND)


def until(platform: Platform, replica: Replica, key: str, answer: tuple[str, str | None]) -> None:
    """Asks once a second until that is the answer."""

    def is_answered() -> bool:
        passed(platform, 1)
        return replica.ask(key) == answer

    wait_for(is_answered)


@pytest.mark.cassandra
@pytest.mark.redis
@pytest.mark.timeout(600)
def test_servers_fail_and_come_back(
    redis: RedisServer, cassandra: CassandraNode, tmp_path: Path
) -> None:
    """Redis down, Cassandra down, both down, both back: states say so, and nothing is restarted."""
    platform = installation(
        tmp_path / "home", store="cassandra", cassandra_contact_points=cassandra.address,
        cassandra_port=str(cassandra.port), cassandra_replication="1",
        cassandra_keyspace="caches", deadline_s="5", cache_redis_url=redis.url,
        cache_deadline_s="2",
    )  # fmt: skip
    materialize(platform, VIEW, NOON, nothing)
    one, two = Replica(platform), Replica(platform)
    assert [one.ask("a"), one.ask("a"), two.ask("a")] == [
        ("value", "store"), ("value", "L1"), ("value", "L2"),
    ]  # fmt: skip
    redis.process.kill()
    assert [one.ask("c"), two.ask("c")] == [("value", "store")] * 2
    redis.start()
    for replica in (one, two):
        until(platform, replica, "nobody", ("absent", "L2"))
    cassandra.process.kill()
    passed(platform, 61)
    assert [one.ask("a"), two.ask("a")] == [("value", "L1")] * 2, "no longer known to be current"
    assert one.ask("never asked") == ("error", None)
    redis.process.kill()
    assert one.ask("a") == ("value", "L1")
    passed(platform, 61)
    assert [one.ask("a"), two.ask("a")] == [("value", "L1")] * 2, "old, but better than nothing"
    passed(platform, 3_600)
    assert [one.ask("a"), two.ask("a")] == [("error", None)] * 2
    cassandra.start()
    until(platform, one, "a", ("value", "store"))
    redis.start()
    passed(platform, 61)
    until(platform, two, "a", ("value", "L2"))


@pytest.mark.redis
def test_a_shared_cache_in_redis(
    redis: RedisServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Everything ends by itself, an erasure empties it, and the doctor says how it is."""
    platform = installation(tmp_path / "home", cache_redis_url=redis.url, cache_deadline_s="2")
    tier = platform.shared_cache()
    assert tier is not None
    tier.put([(b"a", b"1", 600 * SECOND), (b"b", b"", 600 * SECOND), (b"c", b"3", 1)])
    wait_for(lambda: tier.get([b"c"]) == [None])
    assert tier.get([b"b", b"?", b"a"]) == [b"", None, b"1"]
    proof = erase(platform, LIBRARY, parse_subject(LIBRARY, "pair", {"k": "a", "b": "1"}), nothing)
    assert [place["looked"] for place in proof["places"] if place["kind"] == "cache"] == [2]
    assert tier.get([b"a", b"b"]) == [None] * 2

    def finding() -> str:
        (found,) = (each for each in run_doctor_checks(platform) if each.check == "shared cache")
        return found.state

    with Client(port=redis.port) as client:
        client.config_set("maxmemory-policy", "allkeys-lru")
        assert finding() == "ok"
        monkeypatch.setenv("RAY_REDIS_ADDRESS", redis.url.removesuffix("/0"))
        assert finding() == "broken"  # Ray's head would lose its state
        client.config_set("maxmemory-policy", "noeviction")
    assert finding() == "ok"
    redis.process.kill()
    assert finding() == "broken"


@pytest.mark.thorough
def test_a_killed_cache_actor_is_missed_by_nobody(ray_session: None, tmp_path: Path) -> None:
    """Kill -9 under reads: every answer is right, and the actors answer again without a restart."""
    import ray

    platform = installation(tmp_path / "home")
    store, names, clock = platform.online(), cache_actor_names(2), SystemClock()
    keys = [b"%d" % i for i in range(200)]
    store.write_tail(FIRST, [(key, key) for key in keys])
    store.publish(FIRST)
    build = partial(build_cache, str(platform.home.root))
    actors = [start_feature_cache(name, build) for name in names]
    pool = CachePool(names, store, clock, deadline_s=30)

    def read() -> set[str]:
        found = pool.read([(VIEW_ID, key) for key in keys], clock.now())
        assert [each and each.tail for each in found] == keys
        return {each.origin.tier if each and each.origin else "round" for each in found}

    try:
        assert read() == {"store"}
        wait_for(lambda: read() == {"cache actor"})
        assert pool.versions(VIEW_ID) == (FIRST,)
        os.kill(ray.get(actors[0].stats.remote(), timeout=60)["pid"], signal.SIGKILL)
        assert "cache actor" in read(), "the other one lives"
        wait_for(lambda: "round" not in read())
        wait_for(lambda: read() == {"cache actor"})
    finally:
        for actor in actors:
            ray.kill(actor, no_restart=True)
