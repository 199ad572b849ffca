"""Three Cassandra nodes, one of them killed, two of them silent, all of them back."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.servers.cassandra import (
    DATA_CENTRE,
    CassandraNode,
    cassandra_nodes,
    start_together,
    until_agreed,
)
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
from tondo.features.errors import Conflict, Unavailable
from tondo.features.online.cassandra import CassandraOptions, CassandraStore, Database
from tondo.features.online.cassandra.connection import translate_errors
from tondo.features.online.provenance import Head
from tondo.features.system.clock import SystemClock

pytestmark = [pytest.mark.cassandra, pytest.mark.timeout(900)]

DEADLINE_S = 4.0
PATIENT_S = 20.0
"""For what must come through, however busy the machine of the tests is."""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[CassandraNode]]:
    """Three nodes that each keep everything."""
    with cassandra_nodes(tmp_path_factory.mktemp("ring"), number=3, heap="512m") as started:
        yield started


@pytest.fixture
def store(nodes: list[CassandraNode]) -> Iterator[CassandraStore]:
    """A store of three replicas, of which two must answer."""
    with opened(nodes, DEADLINE_S) as made:
        yield made


@contextmanager
def opened(
    nodes: list[CassandraNode], deadline_s: float, keyspace: str = "ring", copies: int = 3
) -> Iterator[CassandraStore]:
    """A store that waits so long for each statement."""
    addresses = tuple(node.address for node in nodes)
    database = Database(
        CassandraOptions(
            addresses,
            DATA_CENTRE,
            keyspace,
            nodes[0].port,
            replication=copies,
            deadline_s=deadline_s,
        )
    )
    try:
        yield CassandraStore(database, clock=SystemClock())
    finally:
        database.close()


def test_a_keyspace_with_a_single_copy_takes_no_writes(nodes: list[CassandraNode]) -> None:
    """As after a single node became three. Reads go on."""
    with opened(nodes, PATIENT_S, "single", copies=1) as accepting:
        begin(accepting)
    with opened(nodes, PATIENT_S, "single") as store:
        assert store.versions(VIEW)
        with pytest.raises(Conflict, match="single copy") as refused:
            store.write_tail(version(2), [(b"a", b"cell")])
    assert f"'{DATA_CENTRE}': 3" in refused.value.hint


def test_a_killed_node_is_not_noticed_and_loses_nothing(
    nodes: list[CassandraNode], store: CassandraStore
) -> None:
    """Amid reads, head writes and publications, one of three is killed and comes back.

    Every one comes through, and nothing that was seen goes back. Two are killed: reads are
    Unavailable, never "no events". Started again, all that was acknowledged is there.
    """
    with opened(nodes, PATIENT_S) as patient:
        begin(patient)
        heads, versions = killed_under_load(nodes[2], patient, [patient, patient])
    assert store.versions(VIEW)[0] == version(versions + 1)

    for node in nodes[1:]:
        node.process.kill()
    assert_silent(store)
    start_together(nodes[1:])
    until_agreed(nodes)
    again = CassandraStore(store._parts._database, clock=SystemClock())
    answers = until_answered(lambda: again.read([(STREAMED.view, key) for key in KEYS], LATER))
    assert {each.heads[0] for each in answers} == {b"%d" % heads}
    assert again.versions(VIEW)[0] == version(versions + 1)
    assert {each.tail for each in again.read([(VIEW, key) for key in KEYS], LATER)} == {
        b"%d" % (versions + 1)
    }


def test_a_node_that_lacks_the_tables_is_waited_for(nodes: list[CassandraNode]) -> None:
    """They were created while it was down. Started again, it is needed at once, and no step fails.

    It refuses transactions, reads and writes until it has learned of the tables from the others.
    """
    nodes[2].process.kill()
    try:
        with opened(nodes, PATIENT_S, "created_meanwhile") as store:
            until_answered(lambda: begin(store))
            nodes[1].process.kill()
            nodes[2].start()
            until_answered(lambda: quorum_of_old_table(store))
            for number in range(1, 4):
                flush(store, number)
                bring(store, number + 1)
            assert store.versions(VIEW)[0] == version(4)
            found = store.read([(STREAMED.view, key) for key in KEYS], LATER)
            assert {each.heads[0] for each in found} == {b"3"}
    finally:
        for node in nodes[1:]:
            node.process.kill()
        start_together(nodes[1:])
        until_agreed(nodes)


def quorum_of_old_table(store: CassandraStore) -> None:
    """Asks for a table that every node has always known: whether enough of them see each other."""
    with translate_errors():
        list(
            store._parts._database.session.execute(
                "SELECT * FROM system_distributed.view_build_status"
            )
        )


def test_two_silent_nodes_are_unavailable_within_the_deadline(
    nodes: list[CassandraNode], store: CassandraStore
) -> None:
    """Nodes that are connected but do not answer cost the deadline, not more, and come back."""
    until_answered(lambda: bring(store, 1_000))
    for node in nodes[1:]:
        node.process.freeze()
    try:
        assert_silent(store)
        began = time.monotonic()
        with ThreadPoolExecutor(8) as pool:
            jobs = [pool.submit(store.read, [(VIEW, key)], LATER) for key in KEYS[:8]]
            assert {type(job.exception()) for job in jobs} == {Unavailable}
        assert time.monotonic() - began < 3 * DEADLINE_S
    finally:
        for node in nodes[1:]:
            node.process.thaw()
    (found,) = until_answered(lambda: store.read([(VIEW, KEYS[0])], LATER))
    assert found.tail == b"1000"


def assert_silent(store: CassandraStore) -> None:
    """Reading and writing without a quorum is Unavailable, soon, with a hint."""
    asks: list[Callable[[], object]] = [
        lambda: store.read([(VIEW, KEYS[0])], LATER),
        lambda: store.read([(VIEW, key) for key in KEYS], LATER),
        lambda: store.versions(VIEW),
        lambda: store.publish(version(1)),
        lambda: store.write_head(version(1), 0, [], Head(1, 1, 1)),
    ]
    began = time.monotonic()
    with ThreadPoolExecutor(len(asks)) as pool:
        errors = [job.exception() for job in [pool.submit(ask) for ask in asks]]
    assert time.monotonic() - began < 3 * DEADLINE_S
    for error in errors:
        assert isinstance(error, Unavailable)
        assert error.hint
