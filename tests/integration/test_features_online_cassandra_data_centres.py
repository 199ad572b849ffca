"""Two data centres with a copy each: one of them is silent, and comes back."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from tests.servers.cassandra import CassandraNode, cassandra_nodes, until_agreed
from tests.support.features.online_load import (
    KEYS,
    LATER,
    STREAMED,
    begin,
    bring,
    flush,
    killed_under_load,
    until_answered,
    version,
)
from tests.support.features.online_promises import VIEW
from tondo.features.errors import BadInput, Unavailable
from tondo.features.online.cassandra import CassandraOptions, CassandraStore, Database
from tondo.features.system.clock import SystemClock

pytestmark = [pytest.mark.cassandra, pytest.mark.timeout(900)]

EU, US = "eu-west", "us-east"
DEADLINE_S = 10.0


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, CassandraNode]]:
    """A node in each data centre, which keeps everything; they know each other."""
    folder = tmp_path_factory.mktemp("centres")
    with cassandra_nodes(
        folder, number=2, heap="512m", durable=True, data_centres=(EU, US)
    ) as started:
        made = dict(zip((EU, US), started, strict=True))
        first = Stores(made, "first")
        writer = first.at(EU)
        until_answered(lambda: begin(writer))
        caught_up(writer, 0, 0)
        first.close()
        yield made


class Stores:
    """Stores of several installations, which end with the test."""

    def __init__(self, nodes: dict[str, CassandraNode], keyspace: str) -> None:
        self._points = tuple(node.address for node in nodes.values())
        self._port = nodes[EU].port
        self._keyspace = keyspace
        self._opened: list[Database] = []

    def at(self, home: str, **more: object) -> CassandraStore:
        """A store of an installation in one of the data centres."""
        options = CassandraOptions(
            self._points, home, self._keyspace, self._port, replication=1, deadline_s=DEADLINE_S,
            **{"other_data_centres": (EU, US), **more},
        )  # fmt: skip
        self._opened.append(Database(options))
        return CassandraStore(self._opened[-1], clock=SystemClock())

    def close(self) -> None:
        """Ends all sessions."""
        for database in self._opened:
            database.close()


@pytest.fixture
def stores(nodes: dict[str, CassandraNode], request: pytest.FixtureRequest) -> Iterator[Stores]:
    """Stores over tables of the test's own; the nodes that the last test has started are ready."""
    until_agreed(list(nodes.values()))
    made = Stores(nodes, f"k{abs(hash(request.node.name)) % 10**9}")
    yield made
    made.close()


def caught_up(writer: CassandraStore, heads: int, versions: int) -> tuple[int, int]:
    """Flushes and publishes until every data centre has everything; how often in all."""
    while any(writer.incomplete_views().values()):
        flush(writer, heads := heads + 1)
        bring(writer, (versions := versions + 1) + 1)
    return heads, versions


def test_a_data_centre_that_is_silent_and_comes_back_is_not_noticed(
    nodes: dict[str, CassandraNode], stores: Stores
) -> None:
    """The other's writers write on, and readers of both read on: nothing is lost or goes back.

    Who comes back is asked again once it has everything, and then can stand alone.
    """
    writer = stores.at(EU)
    begin(writer)
    done = killed_under_load(nodes[US], writer, [stores.at(EU), stores.at(US)])
    heads, versions = caught_up(writer, *done)
    nodes[EU].process.kill()
    try:
        for home in (US, EU):
            alone = stores.at(home)
            found = until_answered(lambda a=alone: a.read([(STREAMED.view, KEYS[0])], LATER))
            assert found[0].heads[0] == b"%d" % heads
            assert alone.versions(VIEW)[0] == version(versions + 1)
        with pytest.raises(Unavailable):
            flush(writer, heads + 1)
    finally:
        nodes[EU].start()


def test_writers_fail_over_only_if_they_may_and_return(
    nodes: dict[str, CassandraNode], stores: Stores
) -> None:
    """Writes go on in the other data centre and come home, and no reader ever sees an older one."""
    writer = stores.at(EU, writes_fail_over=True)
    until_answered(lambda: begin(writer))
    heads, versions = killed_under_load(nodes[EU], writer, [stores.at(EU), stores.at(US)])
    for home in (EU, US):
        fresh = stores.at(home)
        (found,) = until_answered(lambda f=fresh: f.read([(STREAMED.view, KEYS[0])], LATER))
        assert found.heads[0] == b"%d" % heads
        assert fresh.versions(VIEW)[0] == version(versions + 1)


@pytest.mark.release
def test_a_data_centre_left_alone_says_how_old_it_is(
    nodes: dict[str, CassandraNode], stores: Stores
) -> None:
    """What it has missed is neither "no events" nor passed off as fresh; nobody waits for long."""
    writer, reader = stores.at(EU), stores.at(US)
    until_answered(lambda: begin(writer))
    heads, versions = caught_up(writer, 0, 0)
    nodes[US].process.kill()
    flush(writer, heads + 1)
    bring(writer, versions + 2)
    nodes[EU].process.freeze()
    try:
        nodes[US].start()
        wanted = [(VIEW, KEYS[0]), (STREAMED.view, KEYS[0])]
        published, streamed = until_answered(lambda: reader.read(wanted, LATER))
        assert published.version is not None
        assert published.tail == b"%d" % published.version.number
        assert published.version.number in (versions + 1, versions + 2)
        assert streamed.heads[0] == b"%d" % streamed.positions[0].offset
        assert streamed.positions[0].offset in (heads, heads + 1)
        began = time.monotonic()
        stores.at(EU).read(wanted, LATER)
        reader.read(wanted, LATER)
        assert time.monotonic() - began < 3 * DEADLINE_S
    finally:
        nodes[EU].process.thaw()


def test_a_data_centre_without_copies_is_refused(
    nodes: dict[str, CassandraNode], stores: Stores
) -> None:
    """A quorum of no copies would acknowledge everything and keep nothing."""
    begin(stores.at(EU, other_data_centres=()))
    with pytest.raises(BadInput, match="has no replicas in us-east") as told:
        stores.at(US).versions(VIEW)
    assert "ALTER KEYSPACE" in told.value.hint
