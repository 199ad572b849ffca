"""Every Gallery keeps the same promises."""

from __future__ import annotations

import os
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import psycopg
import pytest

from tests.conftest import MakeDatabase
from tests.support.databases import NO_TABLES, change
from tests.support.paths import ROOT
from tests.support.training.gallery import FAMILY, draft
from tondo.features.errors import BadInput, Conflict, DamagedData, NotFound
from tondo.features.testing import ManualClock
from tondo.training.gallery import (
    Condition,
    Gallery,
    MemoryGallery,
    ModelVersion,
    Search,
    SqlGallery,
    alias_at,
    aliases_of,
    having,
)
from tondo.training.gallery.database import Database


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock(1_000)


@pytest.fixture(params=["memory", "sqlite", pytest.param("postgres", marks=pytest.mark.thorough)])
def gallery(
    request: pytest.FixtureRequest, make_database: MakeDatabase, clock: ManualClock
) -> Iterator[SqlGallery]:
    if request.param == "memory":
        yield MemoryGallery(clock)
        return
    with SqlGallery(make_database(request.param), clock) as opened:
        yield opened


def test_versions_are_numbered_from_one_in_each_family(gallery: Gallery) -> None:
    """Gallery numbers versions densely, each family by itself."""
    numbers = [gallery.create(draft(i)).version for i in (1, 2, 3)]
    assert numbers == [1, 2, 3]
    assert gallery.create(draft(4, "flights.other")).version == 1


def test_a_version_comes_back_as_it_was_created(gallery: Gallery, clock: ManualClock) -> None:
    """Metrics, undefined ones too, lineage, inputs and the time of creation are kept exactly."""
    made = gallery.create(draft())
    assert made == replace(draft(), version=1, created_at=clock.now())
    assert gallery.get(FAMILY, 1) == made
    assert gallery.list() == gallery.list(FAMILY) == (made,)
    assert made.primary == 0.75


def test_the_same_run_creates_once(gallery: Gallery) -> None:
    """A creation that is repeated by its run gives the version it made, never a second one."""
    first = gallery.create(draft(run="r1"))
    assert gallery.create(draft(run="r1")) == first
    with pytest.raises(Conflict, match="already registered"):
        gallery.create(draft(2, run="r1"))
    assert gallery.create(draft(run="r2")).version == 2


@pytest.mark.parametrize(
    "wrong",
    [
        replace(draft(), version=3),
        replace(draft(), digest="abc"),
        replace(draft(), family="Flights Delay"),
    ],
)
def test_what_is_no_draft_is_refused(gallery: Gallery, wrong: ModelVersion) -> None:
    """A numbered version, a bad digest and a bad family name are refused, and nothing is kept."""
    with pytest.raises(BadInput):
        gallery.create(wrong)
    assert gallery.list() == ()


def test_unknown_things_are_not_found_with_a_hint(gallery: Gallery) -> None:
    """An unknown family, number or alias says what there is."""
    gallery.create(draft())
    with pytest.raises(NotFound, match=r"Did you mean flights.arrival_delay"):
        gallery.get("flights.arival_delay", 1)
    for reference in (2, 0, "champion"):
        with pytest.raises(NotFound, match="1 version"):
            gallery.get(FAMILY, reference)


def test_an_alias_moves_only_from_where_it_is_believed_to_be(gallery: Gallery) -> None:
    """A compare-and-set that expects another version changes nothing and says what it found."""
    for i in (1, 2):
        gallery.create(draft(i))
    gallery.move_alias(FAMILY, "champion", 1, None)
    assert gallery.get(FAMILY, "champion").version == 1
    with pytest.raises(Conflict, match="to be unset, but it is version 1"):
        gallery.move_alias(FAMILY, "champion", 2, None)
    with pytest.raises(NotFound):
        gallery.move_alias(FAMILY, "champion", 9, 1)
    with pytest.raises(BadInput):
        gallery.move_alias(FAMILY, "9", 1, None)
    assert gallery.get(FAMILY, "champion").version == 1


def test_versions_are_found_by_what_is_known_about_them(gallery: Gallery) -> None:
    """Metrics, parameters, data, parents and aliases find versions, the newest first."""
    made = [gallery.create(draft(i)) for i in (1, 2, 3)]
    gallery.move_alias(FAMILY, "champion", 1, None)
    gallery.move_alias(FAMILY, "champion", 2, 1)
    conditions = [
        Condition("auc", ">", 0.7),
        Condition("eta", "=", "0.10"),
        Condition("snapshot", "=", "lake.landings@7"),
        Condition("parent", "=", f"{FAMILY}:2"),
        Condition("owner", "~", "ET"),
    ]
    assert gallery.search(Search(tuple(conditions))) == tuple(reversed(made))
    assert gallery.search(Search(limit=1, after=(FAMILY, 3))) == (made[1],)
    assert gallery.search(having("alias", "champion")) == (made[1],)
    assert gallery.search(having("auc", 0.8)) == ()


@pytest.mark.parametrize(
    ("search", "said"),
    [
        (having("acu", 1), "unknown version attribute 'acu'"),
        (Search(sort="table"), "cannot sort versions by table"),
        (Search((Condition("auc", "==", 1),)), "is not a comparison operator"),
        (Search(after=(FAMILY, 9)), "no page found after"),
    ],
)
def test_a_search_that_cannot_be_is_refused(gallery: Gallery, search: Search, said: str) -> None:
    """A misspelt name or a page that does not exist is an error, not an empty result."""
    gallery.create(draft())
    with pytest.raises(BadInput, match=said):
        gallery.search(search)


def test_labels_can_be_changed(gallery: SqlGallery) -> None:
    """Labels are set, replaced and removed; each change is in the audit, and they find versions."""
    gallery.create(draft())
    gallery.label(FAMILY, 1, {"team": "eta", "stage": "trial"}, actor="ann")
    labelled = gallery.label(FAMILY, 1, {"team": "Zeta", "stage": None})
    assert labelled.labels == {"team": "Zeta"}
    assert gallery.get(FAMILY, 1) == labelled
    assert gallery.search(having("team", "zeta")) == (labelled,)
    assert gallery.search(having("team", "eta")) == ()
    assert [e.action for e in gallery.entries()] == ["create", "label", "label"]
    assert gallery.verify() == 3
    for name in ("owner", "two words"):
        with pytest.raises(BadInput, match="is not a valid label name"):
            gallery.label(FAMILY, 1, {name: "x"})
    with pytest.raises(NotFound):
        gallery.label(FAMILY, 2, {"team": "eta"})


def test_a_pruned_version_keeps_its_record(gallery: SqlGallery, clock: ManualClock) -> None:
    """It is marked as pruned for everybody, and no alias can name it until it is restored."""
    made = [gallery.create(draft(i)) for i in (1, 2)]
    for _ in range(2):
        gallery.prune([(FAMILY, 1)], actor="ann")
    pruned = gallery.get(FAMILY, 1)
    assert pruned == replace(made[0], pruned_at=clock.now())
    assert gallery.search(having("pruned", "true")) == (pruned,)
    with pytest.raises(Conflict, match="was pruned"):
        gallery.move_alias(FAMILY, "champion", 1, None)
    assert [e.action for e in gallery.entries()] == ["create", "create", "prune"]
    assert gallery.verify() == 3
    gallery.restore(FAMILY, 1)
    gallery.move_alias(FAMILY, "champion", 1, None)
    assert gallery.get(FAMILY, "champion") == made[0]
    assert gallery.verify() == 5


def test_versions_with_an_alias_cannot_be_pruned(gallery: Gallery) -> None:
    """If an alias names one of them, none is marked."""
    made = [gallery.create(draft(i)) for i in (1, 2)]
    gallery.move_alias(FAMILY, "champion", 2, None)
    with pytest.raises(Conflict, match=r"cannot prune .*: it is in use as champion"):
        gallery.prune([(FAMILY, 1), (FAMILY, 2)])
    assert gallery.list() == tuple(made)


def test_the_champion_at_any_time_is_known(gallery: Gallery, clock: ManualClock) -> None:
    """History answers what an alias named at a time, removal included."""
    for i in (1, 2):
        gallery.create(draft(i))
    for to, expect in ((1, None), (2, 1), (None, 2)):
        clock.advance(10)
        gallery.move_alias(FAMILY, "champion", to, expect, actor="ann", reason="why not")
    moves = gallery.history(FAMILY)
    named = [alias_at(moves, "champion", at) for at in (1_009, 1_010, 1_019, 1_020, 1_030)]
    assert named == [None, 1, 1, 2, None]
    assert aliases_of(moves) == {}
    assert moves[1].previous == 1
    assert moves[1].actor == "ann"
    with pytest.raises(NotFound):
        gallery.get(FAMILY, "champion")


def test_everything_that_changed_gallery_is_in_the_audit(
    gallery: SqlGallery,
) -> None:
    """Creations and moves are recorded in order, and the chain verifies."""
    gallery.create(draft())
    gallery.move_alias(FAMILY, "champion", 1, None, actor="ann")
    assert [e.action for e in gallery.entries()] == ["create", "move_alias"]
    assert gallery.verify() == 2


def test_the_audit_can_be_read_in_parts(gallery: SqlGallery) -> None:
    """After a position, and no more than asked for."""
    assert (gallery.position(), gallery.entries(after=0)) == (0, ())
    for number in range(4):
        gallery.create(draft(number))
    assert gallery.position() == 4
    assert [e.position for e in gallery.entries(after=1, limit=2)] == [2, 3]
    assert [e.position for e in gallery.entries(after=3, limit=9)] == [4]
    assert gallery.entries(after=4) == gallery.entries(limit=0) == ()


def test_concurrent_creators_get_dense_numbers(gallery: SqlGallery) -> None:
    """Many creators at once get every number exactly once, without an error."""
    with ThreadPoolExecutor(16) as pool:
        made = list(pool.map(lambda i: gallery.create(draft(i)).version, range(64)))
    assert sorted(made) == list(range(1, 65))
    assert gallery.verify() == 64


def test_a_failure_concerns_one_creator_alone(gallery: SqlGallery) -> None:
    """Neither a second package of a run nor a draft that cannot be stored disturbs the others."""

    def create(number: int) -> bool:
        asked = draft(number, run=f"r{number % 32}")
        if number == 5:
            asked = replace(asked, inputs={"not JSON": object()})
        try:
            gallery.create(asked)
        except Conflict, TypeError:
            return False
        return True

    with ThreadPoolExecutor(16) as pool:
        assert sum(pool.map(create, range(64))) == 32
    assert [version.version for version in gallery.list()] == list(range(1, 33))
    assert gallery.verify() == 32


def test_of_concurrent_moves_one_wins(gallery: Gallery) -> None:
    """Of many compare-and-sets from one state exactly one succeeds; the rest see Conflict."""
    for i in range(1, 9):
        gallery.create(draft(i))

    def move(to: int) -> bool:
        try:
            gallery.move_alias(FAMILY, "champion", to, None)
        except Conflict:
            return False
        return True

    with ThreadPoolExecutor(8) as pool:
        won = list(pool.map(move, range(1, 9)))
    assert sum(won) == 1
    assert gallery.get(FAMILY, "champion").version == won.index(True) + 1


def test_everything_is_kept_when_it_is_opened_again(database: Database, clock: ManualClock) -> None:
    """What was answered is on disk: the next writer and a reader beside it see it."""
    with SqlGallery(database, clock) as gallery:
        made = gallery.create(draft())
        gallery.move_alias(FAMILY, "champion", 1, None)
        with SqlGallery(database, clock, read_only=True) as reader:
            assert reader.get(FAMILY, "champion") == made
    with SqlGallery(database, clock) as gallery:
        assert gallery.list() == (made,)
        assert gallery.create(draft(2)).version == 2


def test_the_second_writer_is_told_who_the_first_is(database: Database, clock: ManualClock) -> None:
    """A second writer is refused with the name of the first, and may write when that is done."""
    with (
        SqlGallery(database, clock, who="tondo up"),
        pytest.raises(Conflict, match=rf"tondo up \(process {os.getpid()}\b"),
    ):
        SqlGallery(database, clock)
    SqlGallery(database, clock).close()


def test_a_reader_without_a_gallery_is_told_so(database: Database, clock: ManualClock) -> None:
    """Reading where nothing was ever registered says so and creates nothing."""
    with pytest.raises(NotFound):
        SqlGallery(database, clock, read_only=True)
    assert not database.exists()


def test_a_file_that_is_no_gallery_is_damaged_data(tmp_path: Path, clock: ManualClock) -> None:
    """A damaged file is an error with a hint, and holds no lock afterwards."""
    path = tmp_path / "gallery.db"
    path.write_bytes(b"not a database" * 1_000)
    with pytest.raises(DamagedData, match="backup"):
        SqlGallery(path, clock)
    path.unlink()
    SqlGallery(path, clock).close()


def test_tables_that_nothing_reads_are_gone(tmp_path: Path, clock: ManualClock) -> None:
    """Earlier releases kept each metric twice; the versions of their files stay as they were."""
    path = tmp_path / "gallery.db"
    with SqlGallery(path, clock) as gallery:
        made = gallery.create(draft())
    with sqlite3.connect(path) as db:
        for table in ("metrics", "lineage"):
            db.executescript(f"""CREATE TABLE {table} (family TEXT); INSERT INTO {table} VALUES (1);
                CREATE TRIGGER {table}_no_delete BEFORE DELETE ON {table}
                BEGIN SELECT RAISE(ABORT, 'append-only'); END;""")
    with SqlGallery(path, clock) as gallery:
        assert (gallery.list(), gallery.verify()) == ((made,), 1)
    with sqlite3.connect(path) as db:
        names = {name for (name,) in db.execute("SELECT name FROM sqlite_master")}
    assert not {"metrics", "lineage", "metrics_no_delete"} & names


@pytest.mark.parametrize("table", ["versions", "alias_moves", "audit"])
def test_storage_refuses_to_change_the_past(
    database: Database, clock: ManualClock, table: str
) -> None:
    """No row of what is immutable can be updated or deleted, not even by hand."""
    with SqlGallery(database, clock) as gallery:
        gallery.create(draft())
        gallery.move_alias(FAMILY, "champion", 1, None)
    with pytest.raises((sqlite3.IntegrityError, psycopg.Error), match="append-only"):
        database.open_writer(NO_TABLES, "a test", lambda db: db.execute(f"DELETE FROM {table}"))


TAMPERING = [
    "UPDATE audit SET actor = 'bob' WHERE position = 1",
    "DELETE FROM audit WHERE position = 1",
    "UPDATE versions SET content = (SELECT data FROM audit WHERE position = 1)",
    "DELETE FROM versions WHERE version = 2",
    "UPDATE aliases SET version = 2",
    "UPDATE labels SET value = 'zeta'",
    "DELETE FROM pruned",
]


@pytest.mark.parametrize("tamper", TAMPERING)
def test_verify_notices_tampering(database: Database, clock: ManualClock, tamper: str) -> None:
    """A changed or lost audit entry, version or alias is noticed."""
    with SqlGallery(database, clock) as gallery:
        for i in (1, 2):
            gallery.create(draft(i))
        gallery.move_alias(FAMILY, "champion", 1, None)
        gallery.label(FAMILY, 1, {"team": "eta"})
        gallery.prune([(FAMILY, 2)])
        assert gallery.verify() == 5
    assert change(database, tamper) >= 1
    with SqlGallery(database, clock) as gallery, pytest.raises(DamagedData):
        gallery.verify()


def test_verify_is_not_misled_by_a_writer(
    database: Database, clock: ManualClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A version that is registered during the check is no sign of tampering."""
    with SqlGallery(database, clock) as writer:
        writer.create(draft(1))
        with SqlGallery(database, clock, read_only=True) as reader:
            state = reader._state

            def meanwhile() -> dict[tuple[str, Any], Any]:
                writer.create(draft(2))
                writer.move_alias(FAMILY, "champion", 1, None)
                return state()

            monkeypatch.setattr(reader, "_state", meanwhile)
            assert reader.verify() == 1
            monkeypatch.undo()
            assert reader.verify() == 3


KILLED_AT = ["INSERT INTO versions", "INSERT INTO facts", "INSERT INTO audit", "COMMIT"]
CREATOR = """
import os, signal, sys
from pathlib import Path
from tondo.features.system.clock import SystemClock
from tondo.training.gallery import Metric, ModelVersion, SqlGallery

path, statement = Path(sys.argv[1]), sys.argv[2]
gallery = SqlGallery(path, SystemClock())
draft = ModelVersion("flights.arrival_delay", "a" * 64, "s", metrics=(Metric("auc", 0.7),))
print(gallery.create(draft).version, flush=True)

def kill_at(sql):
    if sql.startswith(statement):
        os.kill(os.getpid(), signal.SIGKILL)

gallery._db.driver.set_trace_callback(kill_at)
print(gallery.create(draft).version, flush=True)
"""


@pytest.mark.thorough
@pytest.mark.parametrize("statement", KILLED_AT)
def test_a_creator_that_is_killed_leaves_all_or_nothing(
    tmp_path: Path, clock: ManualClock, statement: str
) -> None:
    """After kill -9 in the middle of a creation what was answered is there, and nothing else."""
    path = tmp_path / "gallery.db"
    command = [sys.executable, "-c", CREATOR, str(path), statement]
    child = subprocess.run(command, cwd=ROOT, capture_output=True, check=False, timeout=60)
    assert child.returncode == -signal.SIGKILL, child.stderr.decode()
    assert child.stdout == b"1\n"
    with SqlGallery(path, clock) as gallery:
        assert [v.version for v in gallery.list()] == [1]
        assert gallery.verify() == 1
        assert gallery.create(draft()).version == 2
