"""The online store in a real Cassandra: the promises of every store, and what is special here."""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given, settings

from tests.servers.cassandra import DATA_CENTRE, CassandraNode
from tests.support.features.copy_contract import CopyContract
from tests.support.features.freshness_contract import FreshnessContract
from tests.support.features.online_commands import bring_and_get, installation, online_finding
from tests.support.features.online_load import keeps_what_it_acknowledged, never_goes_back
from tests.support.features.online_promises import (
    FIRST,
    SECOND,
    THIRD,
    VIEW,
    OnlineStorePromises,
    one,
    published,
)
from tests.support.features.online_scripts import VIEWS, Script, run_beside, scripts
from tests.support.features.refresh_contract import RefreshContract
from tests.support.features.refresh_kills import check_kills
from tondo.features.errors import BadInput, Conflict, DamagedData, NotFound, Unavailable
from tondo.features.online.cassandra import CassandraOptions, CassandraStore, Database
from tondo.features.online.cassandra.cells import StoredPosition, new_tail_name
from tondo.features.online.cassandra.ledger import VersionPart
from tondo.features.online.catalog import with_head
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.loading.tail_layers import TailUpdate
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Head, Version
from tondo.features.online.store import OnlineStore
from tondo.features.system.clock import SystemClock
from tondo.features.testing import ManualClock

pytestmark = [pytest.mark.cassandra, pytest.mark.timeout(600)]

SECOND_US = 1_000_000
TABLES = ("cells", "ledgers", "positions", "manifests")


def options(node: CassandraNode, keyspace: str = "promises") -> CassandraOptions:
    """How to reach the node, with a patience for slow machines."""
    return CassandraOptions(
        (node.address,), DATA_CENTRE, keyspace, node.port, replication=1, deadline_s=10.0
    )


@pytest.fixture(scope="module")
def database(cassandra: CassandraNode) -> Iterator[Database]:
    """A session for the module."""
    with closing(Database(options(cassandra))) as opened:
        yield opened


def emptied(database: Database) -> Database:
    """The same session over empty tables."""
    for table in TABLES:
        database.session.execute(f"TRUNCATE promises.{table}", timeout=60.0)
    return database


@pytest.fixture
def store(database: Database) -> OnlineStore:
    """An empty store."""
    return CassandraStore(emptied(database), clock=SystemClock())


class TestCassandra(OnlineStorePromises, RefreshContract, CopyContract, FreshnessContract):
    """The promises of every store."""

    @pytest.mark.release
    def test_many_cells(self, store: OnlineStore) -> None:
        """Twenty thousand cells take it half a minute."""
        super().test_many_cells(store)


def test_values_equal_the_oracle_after_kills(
    cassandra: CassandraNode, database: Database, tmp_path: Path
) -> None:
    address = options(cassandra)
    emptied(database)
    check_kills(
        56,
        tmp_path,
        lambda: CassandraStore(database, clock=SystemClock()),
        lambda: CassandraStore(Database(address), clock=SystemClock()),
    )


@settings(max_examples=10)
@given(script=scripts)
def test_two_stores_one_behaviour(database: Database, script: Script) -> None:
    """Same answers and errors as in memory; a second store that believes nothing does too."""
    emptied(database)
    model = MemoryStore()
    first = CassandraStore(database, clock=SystemClock(), grace_s=0)
    run_beside(script, model, first, CassandraStore(database, clock=SystemClock(), life_s=0))
    again = CassandraStore(database, clock=SystemClock())
    assert [again.versions(view) for view in VIEWS] == [model.versions(view) for view in VIEWS]


def count(database: Database, table: str) -> int:
    """How many rows a table has."""
    (row,) = database.session.execute(f"SELECT COUNT(*) FROM promises.{table}", timeout=60.0)
    return int(row[0])


def test_nothing_stays_of_what_was_dropped(database: Database) -> None:
    """Replaced, failed, retried and dropped parts are removed cell by cell, once the grace is over.

    Until then they can still be read by who learned of them before.
    """
    clock = ManualClock()
    store = CassandraStore(emptied(database), clock=clock, grace_s=600)
    reader = CassandraStore(database, clock=clock, life_s=300)
    published(store, FIRST)
    store.write_head(FIRST, 0, [(b"%d" % i, b"head") for i in range(700)], Head(1, 1, 1))
    assert one(reader, b"5").heads[0] == b"head"
    store.write_tail(Version(VIEW, 2, 77, 2), [(b"%d" % i, b"failed") for i in range(700)])
    with pytest.raises(ZeroDivisionError):
        store.write_tail(SECOND, ((b"%d" % i, b"%d" % (1 // (600 - i))) for i in range(700)))
    published(store, SECOND, THIRD)
    store.drop(FIRST)
    store.drop(SECOND)
    assert count(database, "cells") > 1_400
    assert one(reader, b"5").heads[0] == b"head"
    clock.advance(601 * SECOND_US)
    store.write_tail(THIRD, [(b"a", b"tail 3")])
    assert count(database, "cells") == 2, "the current tail, and the one it has just replaced"
    clock.advance(601 * SECOND_US)
    store.drop(Version(VIEW, 9, 9, 9))
    assert [count(database, table) for table in TABLES] == [1, 1, 0, 1]
    assert one(store).tail == b"tail 3"
    assert one(reader).version == THIRD


def test_what_a_dead_writer_began_is_removed_a_day_later(database: Database) -> None:
    """A writer that was killed leaves no cells for ever, and none that lives is disturbed."""
    clock = ManualClock()
    store = CassandraStore(emptied(database), clock=clock, grace_s=1)
    dead = VersionPart(1, new_tail_name(clock.now()), clock.now())
    store._ledgers.change(VIEW, lambda ledger: ledger.with_new_tail(dead))
    store._parts.write_tail(VIEW, dead, [(b"%d" % i, b"cell") for i in range(100)])
    clock.advance(23 * 3_600 * SECOND_US)
    published(store, FIRST)
    assert count(database, "cells") == 101
    clock.advance(2 * 3_600 * SECOND_US)
    published(store, SECOND)
    clock.advance(2 * SECOND_US)
    published(store, THIRD)
    assert count(database, "cells") == 3
    with pytest.raises(Conflict, match="was abandoned"):
        store._ledgers.change(
            VIEW,
            lambda ledger: ledger.with_complete_tail(TailUpdate(FIRST, ()), dead, 100, clock.now()),
        )


def test_a_cell_is_read_with_the_position_that_it_is_right_for(database: Database) -> None:
    """A writer that dies between cells and position leaves entities at two moments, both whole.

    Who reads a replaced cell reads the position that it was written at; the others stand where the
    head stood. What is replayed after that, with another stride, rolls nothing back.
    """
    store = CassandraStore(emptied(database), clock=SystemClock())
    published(store, FIRST)
    store.write_head(FIRST, 0, [(b"a", b"a5"), (b"b", b"b5")], Head(5, 5, 5))
    name = store._head(FIRST, 0, 1)
    ahead = store._positions.now(VIEW, name).advance_to(Head(9, 9, 9))
    store._parts.fill_head(VIEW, VersionPart(1, name, 0), {b"a": b"a9"}, ahead)
    for reader in (store, CassandraStore(database, clock=SystemClock())):
        a, b = reader.read([(VIEW, b"a"), (VIEW, b"b")], 9_000)
        assert (a.heads[0], a.positions[0]) == (b"a9", Head(9, 9, 9))
        assert (b.heads[0], b.positions[0]) == (b"b5", Head(5, 5, 5))
    store.write_head(FIRST, 0, [(b"a", b"a7"), (b"b", b"b7")], Head(7, 7, 7))
    a, b = store.read([(VIEW, b"a"), (VIEW, b"b")], 9_000)
    assert (a.heads[0], a.positions[0]) == (b"a9", Head(9, 9, 9))
    assert (b.heads[0], b.positions[0]) == (b"b7", Head(7, 7, 7))
    store.write_head(FIRST, 0, [(b"b", b"b12")], Head(12, 12, 12))
    a, b = store.read([(VIEW, b"a"), (VIEW, b"b")], 9_000)
    assert (a.heads[0], b.heads[0]) == (b"a9", b"b12")
    assert {each.positions[0] for each in (a, b)} == {Head(12, 12, 12)}


def test_another_process_sees_heads_and_versions(database: Database) -> None:
    """A second store sees cells at once, positions and versions as soon as their life is over."""
    clock = ManualClock()
    store = CassandraStore(emptied(database), clock=clock)
    other = CassandraStore(database, clock=clock, life_s=1)
    assert one(other) == EntityCells()
    published(store, FIRST)
    clock.advance(SECOND_US)
    assert one(other).version == FIRST
    store.write_head(FIRST, 0, [(b"a", b"one")], Head(1, 1, 1))
    store.write_head(FIRST, 1, [], Head(4, 4, 4))
    clock.advance(SECOND_US)
    assert one(other).positions == (Head(1, 1, 1), Head(4, 4, 4))
    published(store, SECOND)
    assert other.versions(VIEW) == (SECOND, FIRST)
    assert one(other).version == SECOND


def test_readers_see_one_moment_while_a_head_moves(database: Database) -> None:
    """Whatever is read while three owners write one head: cell and position are of one moment."""
    owners = [CassandraStore(emptied(database), clock=SystemClock()) for _ in range(3)]
    never_goes_back(owners, CassandraStore(database, clock=SystemClock(), life_s=0.01), [b"a"])


def test_concurrent_publishers_lose_nothing(database: Database) -> None:
    """Eight processes that each write and publish versions of one view: every one is there."""
    emptied(database)

    def publish(place: int) -> None:
        store = CassandraStore(database, clock=SystemClock())
        for number in range(place, 40, 8):
            published(store, Version(VIEW, number + 1, number, 1))
            store.write_head(Version(VIEW, number + 1, number, 1), 0, [], Head(1, 1, 1))

    with ThreadPoolExecutor(8) as pool:
        for job in [pool.submit(publish, place) for place in range(8)]:
            job.result()
    versions = CassandraStore(database, clock=SystemClock()).versions(VIEW)
    assert sorted(version.number for version in versions) == list(range(1, 41))


def test_a_damaged_cell_is_damage_and_not_absence(database: Database) -> None:
    """A byte that changed in the database is found in cell, position and ledger."""
    store = CassandraStore(emptied(database), clock=SystemClock())
    published(store, FIRST)
    store.write_head(FIRST, 0, [(b"a", b"head")], Head(1, 1, 1))
    session = database.session
    session.execute(
        "UPDATE promises.positions SET position = 0x0102 WHERE part = %s",
        (store._head(FIRST, 0, 1),),
    )
    with pytest.raises(DamagedData, match="head"):
        one(CassandraStore(database, clock=SystemClock()))
    rows = session.execute("SELECT entity, feature_view, version, part FROM promises.cells")
    for row in list(rows):
        session.execute("UPDATE promises.cells USING TIMESTAMP 9999999999999999 SET cell = 0x01 "
                        "WHERE entity=%s AND feature_view=%s AND version=%s AND part=%s",
                        row)  # fmt: skip
    with pytest.raises(DamagedData):
        one(store)
    session.execute("UPDATE promises.ledgers SET ledger = 0x0a0b0c0d WHERE feature_view = %s",
                    (VIEW,))  # fmt: skip
    with pytest.raises(DamagedData):
        store.versions(VIEW)


def test_a_cell_that_is_too_large_is_refused_whole(database: Database) -> None:
    """What Cassandra cannot take is an error, and its version cannot be published."""
    store = CassandraStore(emptied(database), clock=SystemClock())
    published(store, FIRST)
    with pytest.raises(Unavailable, match="request failed"):
        store.write_tail(SECOND, [(b"a", bytes(20_000_000))])
    with pytest.raises(NotFound):
        store.publish(SECOND)
    assert one(store).tail == b"tail 1"


def test_out_of_range_offset_is_rejected(database: Database) -> None:
    """An offset that no timestamp can hold is refused, the greatest that can is kept."""
    store = CassandraStore(emptied(database), clock=SystemClock())
    published(store, FIRST)
    with pytest.raises(BadInput, match="offset"):
        store.write_head(FIRST, 0, [], Head(1 << 47))
    store.write_head(FIRST, 0, [(b"a", b"last")], Head((1 << 47) - 1))
    assert one(store).heads[0] == b"last"


def test_a_partition_that_was_silent_for_long_goes_on(database: Database) -> None:
    """Also where release 0.1 had stopped counting: its positions stood still after a week."""
    store = CassandraStore(emptied(database), clock=SystemClock())
    published(store, FIRST)
    name = "head.0.0123456789abcdef"
    store._ledgers.change(
        VIEW, lambda now: replace(now, entries=with_head(now.entries, FIRST, 0, name))
    )
    store._positions.write(name, StoredPosition(Head(5, 5, 1_000), 65_535))
    for through in (2_000, 3_000):
        store.write_head(FIRST, 0, [], Head(5, 5, through))
        assert one(CassandraStore(database, clock=SystemClock())).positions[0].through == through
    store.write_head(FIRST, 0, [(b"a", b"next")], Head(6, 6, 4_000))
    assert one(CassandraStore(database, clock=SystemClock())).heads[0] == b"next"


def test_marks_of_removed_cells_go_while_the_entity_lives(cassandra: CassandraNode) -> None:
    """Cassandra drops them with the cells that they hide, whatever later data other files have."""
    clock, folder = ManualClock(), cassandra.process.log.parent / "data" / "marks"
    with closing(Database(options(cassandra, "marks"))) as database:
        database.session.execute("ALTER TABLE marks.cells WITH gc_grace_seconds = 0")
        cassandra.tool("disableautocompaction", "marks")
        store = CassandraStore(database, clock=clock, grace_s=0)

        def files() -> set[str]:
            cassandra.tool("flush", "marks", "cells")
            return {str(path) for path in folder.glob("cells-*/*-Data.db")}

        published(store, FIRST)
        for offset in range(1, 30):
            store.write_head(FIRST, 0, [(b"a", b"head")], Head(offset, offset, offset))
        old = files()
        clock.advance(3_600 * SECOND_US)
        published(store, SECOND)
        store.write_head(SECOND, 0, [(b"a", b"new")], Head(30, 30, 30))
        alive = files() - old
        store.drop(FIRST)
        marks = files() - old - alive
        assert old
        assert marks
        cassandra.tool("compact", "--user-defined", *old, *marks)
        assert files() == alive
        assert (one(store).tail, one(store).heads[0]) == (b"tail 2", b"new")


def test_the_commands_use_it_by_settings(cassandra: CassandraNode, tmp_path: Path) -> None:
    """Materialize, get and doctor work on it; the keyspace is made by the first of them."""
    platform = installation(
        tmp_path / "home",
        store="cassandra",
        cassandra_contact_points=f" {cassandra.address} , {cassandra.address}",
        cassandra_port=str(cassandra.port),
        cassandra_keyspace="by_settings",
        cassandra_replication="1",
        deadline_s="10",
    )
    bring_and_get(platform)
    assert online_finding(platform) == ("ok", "writes to cassandra")


def test_invalid_connection_settings_are_reported(
    cassandra: CassandraNode, database: Database, tmp_path: Path
) -> None:
    """Nobody there, a data centre without nodes, a wrong name: an error with a hint, soon."""
    published(CassandraStore(emptied(database), clock=SystemClock()), FIRST)
    good = options(cassandra)
    for wrong in (
        replace(good, contact_points=("127.0.0.99",), deadline_s=1.0),
        replace(good, data_centre="elsewhere"),
    ):
        store = CassandraStore(Database(wrong), clock=SystemClock())
        for _ in range(2):
            with pytest.raises(Unavailable) as caught:
                store.read([(VIEW, b"a")], 0)
            assert "data center" in caught.value.hint
    with pytest.raises(BadInput, match="keyspace"):
        Database(replace(good, keyspace="x; DROP"))
    for missing in (
        replace(good, user="u", password_file=str(tmp_path / "none")),
        replace(good, ca_file=str(tmp_path / "none")),
    ):
        with pytest.raises(BadInput, match=r"cannot( be)? read"):
            Database(missing)


def test_a_killed_node_has_everything_when_it_is_back(cassandra: CassandraNode) -> None:
    """kill -9 amid head writes: Unavailable, then all that a durable node acknowledged."""
    with closing(Database(replace(options(cassandra, "killed"), deadline_s=4.0))) as database:
        keeps_what_it_acknowledged(cassandra, CassandraStore(database, clock=SystemClock()))


def test_what_is_erased_leaves_the_disk(cassandra: CassandraNode) -> None:
    """Once its end time has passed and the tables are compacted, no file has the key or a cell."""
    secret, folder = secrets.token_hex(16).encode(), cassandra.process.log.parent

    def held() -> str:
        return " ".join(str(p) for p in folder.rglob("*")
                        if p.is_file() and secret in p.read_bytes())  # fmt: skip

    with closing(Database(options(cassandra, "erased"))) as database:
        for table in TABLES:  # what an operator waits for, here at once
            alter = f"ALTER TABLE erased.{table} WITH compression = {{'enabled': false}}"
            database.session.execute(f"{alter} AND gc_grace_seconds = 0", timeout=60.0)
        store = CassandraStore(database, clock=SystemClock())
        published(store, FIRST)
        store.write_tail(SECOND, [(b"b", secret), (secret, b"x"), (b"c", b"kept")])
        store.publish(SECOND)
        store.write_head(SECOND, 0, [(secret, b"head"), (b"c", b"head")], Head(1, 1, 1))
        dead = VersionPart(3, new_tail_name(1), 1)
        store._ledgers.change(VIEW, lambda ledger: ledger.with_new_tail(dead))
        store._parts.write_tail(VIEW, dead, [(secret, b"cell")])
        cassandra.tool("flush", "erased")
        assert "/cells-" in held()
        assert "/manifests-" in held()
        assert store.erase(VIEW, [secret, b"b"]) == 3
        assert store.erase(VIEW, [secret, b"b"]) == 0
        assert "gc_grace_seconds" in store.remains()[0]
        cassandra.tool("flush", "erased")
        cassandra.tool("compact", "erased")
        cassandra.tool("drain")
    cassandra.process.kill()
    try:
        assert held() == ""
    finally:
        cassandra.start()
    with closing(Database(options(cassandra, "erased"))) as database:
        store = CassandraStore(database, clock=SystemClock())
        assert one(store, b"c").tail == b"kept"
        assert one(store, b"c").heads == (b"head", None)
        assert (one(store, secret).tail, one(store, b"b").tail) == (None, None)
        assert store.views() == (VIEW,)
