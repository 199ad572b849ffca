"""The event log on a real Redis Cluster: what every log promises, and partitions that move."""

from __future__ import annotations

import asyncio
import itertools
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest
import redis

from tests.contracts.event_log import Make, Place, clock, log, numbered
from tests.contracts.event_log_erasure import *  # noqa: F403
from tests.servers.redis import RedisCluster, RedisServer, redis_cluster
from tondo.features.durations import SECOND
from tondo.features.errors import Unavailable
from tondo.features.online.redis import (
    RedisOptions,
    RedisTier,
    connect,
    connect_cluster,
)
from tondo.features.stream.log import EventLog
from tondo.features.stream.redis import RedisLog
from tondo.features.stream.redis.servers import RedisServers
from tondo.features.system.clock import SystemClock
from tondo.features.testing import ManualClock
from tondo.genai_gateway.errors import GatewayError
from tondo.genai_gateway.money.redis import RedisLedger, RedisLedgerConfig

__all__ = ["clock", "log"]
pytestmark = pytest.mark.redis

_names = (f"tondo.test{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisCluster]:
    """Three servers that share all keys."""
    with redis_cluster(tmp_path_factory.mktemp("redis")) as running:
        yield running


@pytest.fixture(scope="module")
def place(cluster: RedisCluster) -> Place:
    """The cluster, by the address of one of its servers."""

    @contextmanager
    def on_cluster() -> Iterator[Make]:
        name = next(_names)
        with ExitStack() as opened:

            def make(partitions: int, clock: ManualClock) -> EventLog:
                log = RedisLog(cluster.url, name, partitions, clock)
                return opened.enter_context(closing(log))

            yield make

    return on_cluster


@pytest.fixture(scope="module")
def lasting(place: Place) -> Place:
    """What is in the cluster outlives who put it there."""
    return place


def test_partitions_are_on_all_servers(cluster: RedisCluster) -> None:
    """Each has some, and every reader finds them all."""
    with closing(RedisLog(cluster.url, "spread", 12, SystemClock())) as log:
        for partition in range(12):
            log.append(partition, numbered(partition))
        for partition in range(12):
            assert [event.row["number"] for event in log.read(partition, 0, 9)] == [partition]
    assert len({cluster.owner(f"{{spread.{partition}}}") for partition in range(12)}) == 3


def test_a_partition_may_move_while_it_is_written(cluster: RedisCluster) -> None:
    """Writers and readers follow it to another server; no event is lost or made twice."""
    source = cluster.owner("{moving.0}")
    target = next(node for node in cluster.nodes if node is not source)
    stop = threading.Event()
    with (
        closing(RedisLog(cluster.url, "moving", 1, SystemClock())) as log,
        closing(RedisLog(cluster.url, "moving", 1, SystemClock())) as reader,
        ThreadPoolExecutor(1) as pool,
    ):

        def write() -> int:
            for number in itertools.count():  # pragma: no branch
                log.append(0, numbered(number))
                if stop.is_set():
                    return number + 1
            raise AssertionError

        written = pool.submit(write)
        while reader.end(0) < 20:
            assert not written.done()
        cluster.move("{moving.0}", target)
        seen = reader.end(0)
        while reader.end(0) < seen + 20:
            assert not written.done()
        stop.set()
        count = written.result()
        assert [event.row["number"] for event in reader.read(0, 0, count + 9)] == list(range(count))
    with redis.Redis(port=target.port) as client:
        assert client.xlen("{moving.0}") == count


def test_a_replica_takes_over(tmp_path: Path) -> None:
    """If the server of a partition dies, its events are read and written on its replica."""
    (tmp_path / "copy").mkdir()
    with redis_cluster(tmp_path) as own:
        first = own.owner("{log.0}")
        copy = own.copy(first, tmp_path / "copy")
        with closing(RedisLog(own.url, "log", 1, SystemClock(), replicas=1)) as safe:
            safe.append(0, numbered(1, 2, 3))
        with closing(RedisLog(own.url, "log", 1, SystemClock(), timeout_s=10)) as log:
            assert log.end(0) == 3
            first.process.kill()
            log.append(0, numbered(4))
            assert [event.row["number"] for event in log.read(0, 0, 9)] == [1, 2, 3, 4]
        copy.process.kill()


def test_a_replica_takes_over_from_a_silent_primary(tmp_path: Path) -> None:
    """The log, the cache and the ledger find it after one timeout, and an erasure at once."""
    (tmp_path / "copy").mkdir()
    with redis_cluster(tmp_path) as own, ExitStack() as stack:
        primary = own.owner("{log.0}")
        prefix = next(str(n) for n in itertools.count() if own.owner(f"{n}:llm") is primary)
        replica = own.copy(primary, tmp_path / "copy")
        stack.callback(replica.process.kill)
        options = RedisOptions(own.url, 1.0)
        cache, idle_cache = (
            RedisTier(connect(options), prefix="{log.0}", cluster=partial(connect_cluster, options))
            for _ in range(2)
        )
        idle_cache.put([(b"a", b"1", 600 * SECOND)])
        assert cache.get([b"a"]) == [b"1"]
        with closing(RedisLog(own.url, "log", 1, SystemClock(), replicas=1)) as safe:
            safe.append(0, numbered(1))
        log = stack.enter_context(closing(RedisLog(own.url, "log", 1, SystemClock(), timeout_s=2)))
        servers = stack.enter_context(closing(RedisServers(own.url, 2, None)))
        run = stack.enter_context(asyncio.Runner()).run
        ledger = RedisLedger(RedisLedgerConfig(primary.url, prefix, deadline_s=1.0))
        stack.callback(lambda: run(ledger.close()))
        assert run(ledger.balances()) == []
        primary.process.freeze()

        def has_failed_over(node: RedisServer) -> bool:
            with redis.Redis(port=node.port) as client:
                slots = client.cluster("nodes")[f"127.0.0.1:{replica.port}"]["slots"]
                return bool(slots) and client.cluster("info")["cluster_state"] == "ok"

        others = [node for node in (*own.nodes, replica) if node is not primary]
        replica.process.wait(lambda: all(map(has_failed_over, others)), 30)
        with suppress(Unavailable):
            log.end(0)
        assert log.append(0, numbered(2)) == 2
        with suppress(Unavailable):
            cache.get([b"a"])
        assert cache.get([b"a"]) == [b"1"]
        with suppress(GatewayError):
            run(ledger.balances())
        assert run(ledger.balances()) == []
        assert idle_cache.clear() == 1
        assert replica.port in [server.info()["tcp_port"] for server in servers.all()]


def test_a_cache_is_on_all_servers(tmp_path: Path) -> None:
    """Each has some of its items. If one dies, its replica has them soon."""
    (tmp_path / "copy").mkdir()
    items = [(b"%d" % number, b"%d" % -number, 600 * SECOND) for number in range(99)]
    names, values = [name for name, _, _ in items], [value for _, value, _ in items]
    with redis_cluster(tmp_path) as own:
        options = RedisOptions(own.url, 1.0)
        tier, other = (
            RedisTier(connect(options), prefix="x", cluster=partial(connect_cluster, options))
            for _ in range(2)
        )
        tier.put(items)
        assert other.get([b"?", *names]) == [None, *values]
        dying = own.nodes[0]  # which the settings name
        copy = own.copy(dying, tmp_path / "copy")
        dying.process.kill()

        def is_whole() -> bool:
            with suppress(Unavailable):
                return other.get(names) == values
            return False

        copy.process.wait(is_whole, 30)
        assert other.clear() == len(items)
        assert other.get(names) == [None] * len(names)
        copy.process.kill()
