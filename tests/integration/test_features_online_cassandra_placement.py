"""Moves between real stores, and tails that tasks write directly to Cassandra."""

import pickle
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from tests.servers.cassandra import DATA_CENTRE
from tests.servers.redis import redis_server
from tests.support.features.placement import BatchMoves, StreamMoves, open_store
from tondo.features.errors import Conflict
from tondo.features.online.cassandra import CassandraOptions, CassandraStore, Database
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.provenance import Version
from tondo.features.online.redis import RedisOptions, RedisStore, connect
from tondo.features.system.clock import SystemClock
from tondo.features.testing import ManualClock

pytestmark = [pytest.mark.cassandra, pytest.mark.timeout(600)]

CELLS = [(b"%d" % n, b"cell %d" % n) for n in range(600)]
FIRST = Version("a@1", 1, 0)


@pytest.fixture
def database(cassandra):
    options = CassandraOptions(
        (cassandra.address,), DATA_CENTRE, "placed", cassandra.port, replication=1, deadline_s=20.0
    )
    with closing(Database(options)) as database:
        for table in ("cells", "ledgers", "positions", "manifests"):
            database.session.execute(f"TRUNCATE placed.{table}", timeout=60.0)
        yield database


@pytest.fixture
def stores(database, tmp_path):
    with redis_server(tmp_path) as server, connect(RedisOptions(server.url, 20.0)) as client:
        yield {
            "cassandra": CassandraStore(database, clock=SystemClock()),
            "redis": RedisStore(client),
            "embedded": LmdbStore(tmp_path / "online"),
        }


def count_rows(database, table):
    return database.session.execute(f"SELECT COUNT(*) FROM placed.{table}").one()[0]


def test_moved_values_equal_the_oracle(stores):
    assert any("moved" in reason for reason in BatchMoves(0, stores).run(25))


def test_streamed_values_are_exact_throughout_moves(stores, tmp_path):
    outcomes = StreamMoves(1, stores, tmp_path).run(16)
    assert min(outcomes["moves"], outcomes["crashes"]) > 1


def test_a_later_load_deletes_the_old_copy(database, tmp_path):
    clock = ManualClock()
    stores = {"cassandra": CassandraStore(database, clock=clock), "embedded": LmdbStore(tmp_path)}
    for name, row_count in (("cassandra", 5), ("embedded", 5), ("embedded", 0)):
        store = open_store(stores, a=name)
        version = Version("a@1", store.begin_load("a@1").number, 0)
        store.write_tail(version, CELLS[:5])
        store.publish(version)
        assert count_rows(database, "cells") == row_count
        clock.advance(601_000_000)


def test_retried_and_late_parts_change_nothing(database, tmp_path):
    backend = CassandraStore(database, clock=SystemClock())
    store = open_store({"embedded": LmdbStore(tmp_path), "cassandra": backend}, a="cassandra")
    assert [store.accepts_parts(view) for view in ("a@1", "b@1")] == [True, False]
    assert store.begin_load("a@1").number == 1
    writers = []

    def write_parts(writer):
        writers.append(pickle.loads(pickle.dumps(writer)))
        writer(CELLS[:20])
        with ThreadPoolExecutor() as threads:
            return list(threads.map(writers[0], [CELLS[:550], CELLS[550:], []]))

    assert store.write_tail_parts(FIRST, write_parts) == 600
    store.publish(FIRST)
    assert store.erase("a@1", [b"0"]) == 1
    with pytest.raises(Conflict, match="ended before this task"):
        writers[0](CELLS)
    results = store.read([("a@1", key) for key, _ in CELLS], 0)
    assert [result.tail for result in results] == [None, *(cell for _, cell in CELLS[1:])]


def test_a_failed_load_leaves_no_cells(database):
    store, writers = CassandraStore(database, clock=SystemClock(), grace_s=0), []

    def write_parts(writer):
        writers.append(writer)
        writer(CELLS[:20])
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        store.write_tail_parts(FIRST, write_parts)
    assert store.views() == ()
    store.drop(FIRST)
    with pytest.raises(Conflict):
        writers[0](CELLS)
    assert count_rows(database, "cells") == count_rows(database, "manifests") == 0
