"""With default settings, one server works, and several lose no acknowledged write with one."""

from __future__ import annotations

import shutil
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
import redis
from confluent_kafka.admin import AdminClient

from tests.servers.cassandra import DATA_CENTRE, cassandra_nodes
from tests.servers.kafka import kafka_server
from tests.servers.redis import redis_server
from tests.support.features.online_promises import FIRST, SECOND, THIRD, one, published
from tests.support.features.online_redis import wait_for
from tondo.app.installation.settings import load_settings
from tondo.features.errors import Conflict, DamagedData, Unavailable
from tondo.features.online.cassandra import CassandraOptions, CassandraStore, Database
from tondo.features.online.redis import RedisOptions, RedisStore, connect
from tondo.features.stream.backends import open_kafka_log, open_redis_log
from tondo.features.system.clock import SystemClock

pytestmark = pytest.mark.thorough


def settings(group: str, **values: Any) -> Any:
    environ = {f"TONDO_{group}_{name}".upper(): str(value) for name, value in values.items()}
    return getattr(load_settings(environ=environ), group)


@pytest.mark.parametrize("has_info", [True, False])
def test_redis_acknowledges_only_what_its_replica_has(tmp_path: Path, has_info: bool) -> None:
    """A replica that has died stops nothing."""
    (tmp_path / "copy").mkdir()
    with ExitStack() as stack:
        options = ["--repl-diskless-sync-delay", "0"]
        options += [] if has_info else ["--rename-command", "INFO", ""]
        primary = stack.enter_context(redis_server(tmp_path, options))
        follow = ["--replicaof", "127.0.0.1", str(primary.port)]
        replica = stack.enter_context(redis_server(tmp_path / "copy", follow))
        client = stack.enter_context(redis.Redis(port=primary.port))
        wait_for(lambda: client.wait(1, 100) == 1)
        stream = settings("stream", redis_url=primary.url, log_timeout_s=2)
        log = stack.enter_context(closing(open_redis_log(stream, "s", 1, SystemClock(), tmp_path)))
        store = RedisStore(stack.enter_context(connect(RedisOptions(primary.url, 1.0))))
        log.append(0, [{"n": 1}])
        published(store, FIRST)
        replica.process.freeze()
        if has_info:  # otherwise, a silent replica cannot be told from none
            with pytest.raises(Unavailable, match="reached 0 replicas"):
                log.append(0, [{"n": 2}])
            with pytest.raises(Unavailable, match="only 0 of 1"):
                published(store, SECOND)
        replica.process.kill()
        log.append(0, [{"n": 3}])
        published(store, THIRD)
        assert [e.row["n"] for e in log.read(0, 0, 9)] == ([1, 2, 3] if has_info else [1, 3])


@pytest.mark.parametrize("has_snapshot", [True, False])
def test_a_reader_notices_that_a_single_redis_went_back(tmp_path: Path, has_snapshot: bool) -> None:
    with redis_server(tmp_path) as server, connect(RedisOptions(server.url)) as client:
        writer, reader, files = RedisStore(client), RedisStore(client), tmp_path / "appendonlydir"
        published(writer, FIRST)
        shutil.copytree(files, tmp_path / "old")
        published(writer, SECOND)
        assert one(reader).version == SECOND
        server.process.kill()
        shutil.rmtree(files)
        if has_snapshot:
            (tmp_path / "old").rename(files)
        server.start()
        for _ in range(2):
            with pytest.raises(DamagedData, match="latest version"):
                one(reader)
        published(writer, THIRD)
        assert one(reader).version == THIRD


def test_kafka_topics_have_as_many_copies_as_there_are_brokers(tmp_path: Path) -> None:
    with kafka_server(tmp_path) as server, ExitStack() as stack:

        def log(name: str, **values: Any) -> Any:
            stream = settings("stream", kafka_servers=server.servers, log_timeout_s=60, **values)
            return stack.enter_context(
                closing(open_kafka_log(stream, name, 2, SystemClock(), tmp_path))
            )

        assert log("old").append(0, [{"n": 1}]) == 1
        stack.callback((second := server.add_broker(2)).kill)
        admin = AdminClient({"bootstrap.servers": server.servers})
        wait_for(lambda: len(admin.list_topics(timeout=10).brokers) == 2)
        with pytest.raises(Conflict, match="single copy"):
            (old := log("old")).append(0, [{"n": 2}])
        assert old.end(0) == 1
        assert log("old", kafka_replication=1).append(0, [{"n": 2}]) == 2
        new = log("new")
        assert [new.append(partition, [{"n": partition}]) for partition in (0, 1)] == [1, 1]
        second.kill()  # it led one of the partitions
        assert [new.read(partition, 0, 9)[0].row["n"] for partition in (0, 1)] == [0, 1]


def test_a_single_cassandra_node_works(tmp_path: Path) -> None:
    with cassandra_nodes(tmp_path, 1) as (node,):
        options = CassandraOptions((node.address,), DATA_CENTRE, port=node.port, deadline_s=20.0)
        with closing(Database(options)) as database:
            published(store := CassandraStore(database, clock=SystemClock()), FIRST)
            assert one(store).version == FIRST


def test_several_data_centers_are_fenced() -> None:
    regions = {"store": "cassandra", "cassandra_other_data_centres": "west"}
    assert settings("online", **regions).is_fenced
    assert not settings("online", store="cassandra").is_fenced
    assert not settings("online", **regions, cassandra_fencing="false").is_fenced
    assert not settings("online", **regions, cassandra_writes_fail_over="true").is_fenced
