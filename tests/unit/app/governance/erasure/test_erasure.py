"""``tondo features erase``: a random key is nowhere afterwards, and nobody else notices."""

from __future__ import annotations

import gzip
import io
import json
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.conftest import ROOT, Tondo
from tests.support.app.direct_erasure import erase, parse_subject
from tests.support.app.erasure_fixtures import ERASE, Before, defined, of_others
from tests.support.app.erasure_fixtures import before as before
from tests.support.app.erasure_fixtures import platform as platform
from tests.support.app.erasure_world import (
    ID,
    KEY,
    LIBRARY,
    TAPS,
    held,
    taps,
    values_of,
    write_csv,
)
from tondo.app.cluster.backup.service.copying import files_to_back_up, list_backups
from tondo.app.cluster.backup.service.rewriting import erase_in_backups
from tondo.app.errors import Conflict
from tondo.app.governance.erasure.service.found_rows import SubjectEvents
from tondo.app.governance.erasure.service.locations import erase_from_checkpoint
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.times import format_time
from tondo.features.algebra.view import event_ids
from tondo.features.offline.ingest import ERASED_AT_KEY
from tondo.features.offline.training_set import (
    create_local_join,
    load_training_set,
    rebuild_training_set,
)
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.checkpoint_metadata import (
    QUARANTINE_SPACE,
    load_quarantine,
    quarantine_changes,
)
from tondo.features.stream.ids import id_digests
from tondo.features.stream.snapshots import CheckpointSnapshots
from tondo.features.values.keys import key_bytes
from tondo.serving.prediction_logs.buffer import LOG_PREFIX
from tondo.training.artifacts import LocalArtifacts


@pytest.fixture
def empty(tondo_home: Path) -> Platform:
    """An installation with definitions and nothing else."""
    return defined()


@pytest.fixture
def erased(before: Before, monkeypatch: pytest.MonkeyPatch) -> Platform:
    """The installation after the erasure."""
    return before.enter("erased", monkeypatch)


@pytest.mark.thorough
def test_id_indexes_are_erased_and_never_backed_up(platform: Platform, tondo: Tondo) -> None:
    """They hold the digests of the entity's event ids."""
    (digest,) = id_digests(event_ids(pa.Table.from_pylist(taps("a", 1, KEY)), TAPS))
    assert any(digest in path.read_bytes() for path in platform.home.stream.glob("*/*/.ids/*/*"))
    assert not any(".ids" in path for path in files_to_back_up(platform.home.root, "stream"))
    assert tondo(*ERASE).code == 0
    assert not list(platform.home.stream.glob("*/*/.ids/*"))


def test_a_key_is_nowhere_afterwards(erased: Platform, before: Before, tmp_path: Path) -> None:
    """Not in any file of the home, raw or decoded; the proof says how, and has only a hash."""
    assert before.places == {"lake", "online", "log", "stream", "snapshots", "run",
                             "training-sets", "runs"}  # fmt: skip
    proof = before.proof
    assert (proof["complete"], proof["left"], proof["nothingToDo"]) == (True, [], False)
    assert held(erased.home.root, KEY) == held(erased.home.root, ID) == []
    assert proof["lookedAgain"]["rows"] == 0
    assert {place["kind"] for place in proof["places"] if place["rows"]} == {
        *("lake table", "online", "checkpoint", "snapshots", "event log", "training set"),
        "training runs",
    }
    (kept,) = erased.home.erasures.glob("*.json")
    assert json.loads(kept.read_text())["key"].startswith("scrypt:")
    gone = values_of(erased, KEY)[0]
    assert [gone[f"{role}__n"] for role in ("tapping", "by_pair")] == [0, 0]


def test_a_proof_claims_no_change_that_was_not_made(erased: Platform, before: Before) -> None:
    """Training sets are called erased only if they are, and an unknown key rewrites no table."""
    sets = (load_training_set(path) for path in erased.home.training_sets.glob("*/"))
    places = [place for place in before.proof["places"] if place["kind"] == "training set"]
    claimed = {place["name"] for place in places if "erased" in place["how"]}
    assert claimed == {each.id for each in sets if each.erased}
    subject = parse_subject(LIBRARY, "card", {"card": "a card that nobody has"})
    places = erase(erased, erased.library(), subject, lambda *_: None)["places"]
    kinds = ("lake table", "online", "event log", "training set", "training runs")
    assert {place["how"] for place in places if place["kind"] in kinds} == {"nothing to remove"}


def test_rows_of_others_stay(erased: Platform, before: Before, tmp_path: Path) -> None:
    """In tables, dead letters and prediction log exactly the key's rows went."""
    assert of_others(erased, tmp_path) == before.others
    assert KEY in repr(before.tables["lake.taps_dead_letters"])
    for name, rows in before.tables.items():
        kept = [row for row in rows if KEY not in repr(row)]
        assert sorted(erased.lake().scan(name).to_pylist(), key=repr) == sorted(kept, key=repr)
    (log,) = (name for name in erased.lake().tables() if name.startswith(LOG_PREFIX))
    (row,) = erased.lake().scan(log)["entities"].to_pylist()
    assert json.loads(row)["card"] == "c1"


def test_what_was_served_before_is_not_compared_with_what_is_left(erased: Platform) -> None:
    """Otherwise each erasure would raise an alert of wrong features."""
    assert int(erased.lake().describe("lake.taps").summary[ERASED_AT_KEY]) > 0


def test_the_second_time_there_is_nothing_to_do(erased: Platform, tondo: Tondo) -> None:
    """It ends with 0, names the first proof, and changes no file but caches of nothing."""
    again = tondo(*ERASE)
    assert (again.code, again.data["nothingToDo"], KEY in again.out) == (0, True, False)
    (proof,) = erased.home.erasures.glob("*.json")
    assert again.data["erasure"] == proof.stem


def test_training_sets_say_that_they_are_erased(erased: Platform, tmp_path: Path) -> None:
    """Those over the key's events; the others are made again to the same bytes.

    A shop's features counted the card's events: that set held no key, but cannot be made again.
    """
    join = create_local_join(erased.lake())
    found = [load_training_set(path) for path in erased.home.training_sets.glob("*/")]
    whole, of_shop, of_cards = sorted(found, key=lambda one: (one.erased, one.rows))
    assert (whole.erased, of_shop.erased, of_cards.erased) == (False, True, True)
    assert (of_shop.rows, of_cards.table()["card"].to_pylist()) == (1, ["c0", "c1"])
    for each in (of_shop, of_cards):
        with pytest.raises(Conflict, match="were erased"):
            rebuild_training_set(each, tmp_path / "erased.parquet", join)
    assert rebuild_training_set(whole, tmp_path / "whole.parquet", join).rows == 1


def test_the_stream_goes_on(erased: Platform, tondo: Tondo, tmp_path: Path) -> None:
    """What was erased stays gone, what comes next counts from there, also under an erased id."""
    before = values_of(erased, "c2")
    path = write_csv(tmp_path / "d.csv", taps("b", 4, KEY)[3:])
    header, old_row = path.read_text().splitlines()
    new_row = old_row.replace("2013-11-01T11:00:00Z", format_time(erased.clock.now()))
    path.write_text("\n".join([header, old_row, new_row]))
    result = tondo("features", "ingest", "taps", path, "--stream", "-o", "json").data
    assert (result["rows"], result["erased"], result["duplicates"]) == (1, 1, 0)
    assert values_of(erased, "c2") == before
    log = erased.event_log("taps", 2)
    events = [event for p in range(2) for event in log.read(p, 0, 999)]
    assert sum(event.erased for event in events) == 5
    assert sum(KEY in repr(event.row) for event in events) == 1
    rows = erased.lake().scan("lake.taps")
    assert sum(card == KEY for card in rows["card"].to_pylist()) == 1


PLACES = (
    "spool",
    "erase_from_training_sets",
    "erase_from_runs",
    "erase_from_online_store",
    "erase_from_checkpoints",
    "erase_from_tables",
    "erase_from_event_logs",
)


def dying(clean: Callable[..., Iterator[Any]]) -> Callable[..., Iterator[Any]]:
    """A place that is cleaned, and then the process ends."""

    def dies(*arguments: Any) -> Iterator[Any]:
        yield from clean(*arguments)
        raise OSError("no more")

    return dies


@pytest.mark.thorough
def test_a_failure_anywhere_is_finished_by_the_next_try(
    platform: Platform, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After each kind of place the process may end; the proof of the end is the same one."""
    from tondo.app.governance.erasure.service import locations as places

    for place in PLACES:
        with monkeypatch.context() as patch:
            patch.setattr(places, place, dying(getattr(places, place)))
            assert tondo(*ERASE).code == 1, place
        (begun,) = platform.home.erasures.glob("*.json")
        assert json.loads(begun.read_text())["state"] == "begun"
    done = tondo(*ERASE)
    assert (done.code, done.data["complete"]) == (0, True)
    assert done.data["erasure"] == begun.stem
    assert held(platform.home.root, KEY) == held(platform.home.root, ID) == []


DRIVER = """
import os, signal, sys
from tondo.app.cli import run
left = int(sys.argv[1])
def counted(call):
    def counting(*arguments, **named):
        global left
        left -= 1
        if left < 0:
            os.kill(os.getpid(), signal.SIGKILL)
        return call(*arguments, **named)
    return counting
for name in ("fsync", "replace", "rename", "unlink"):
    setattr(os, name, counted(getattr(os, name)))
code = run(sys.argv[2:])
print(code, left)
"""


@pytest.mark.thorough
def test_it_may_be_killed_again_and_again(
    platform: Platform, before: Before, tmp_path: Path
) -> None:
    """By kill -9 at any call that changes the disk; meanwhile others read on, then it is done."""
    home, killed = platform.home.root, 0
    for calls in (4, 12, 25, 45, 10**9):
        ran = subprocess.run(
            [sys.executable, "-c", DRIVER, str(calls), *ERASE],
            capture_output=True, text=True, check=False, timeout=120,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
        )  # fmt: skip
        killed += ran.returncode == -signal.SIGKILL
        assert of_others(platform, tmp_path) == before.others, ran.stderr
    assert ran.stdout.splitlines()[-1].startswith("0 "), ran.stdout + ran.stderr
    assert killed >= 3
    assert held(home, KEY) == held(home, ID) == []


def holding(root: Path, raw: str) -> list[Path]:
    """The files below a folder that hold some bytes, given as Latin-1."""
    files = (path for path in root.rglob("*") if path.is_file())
    return [path for path in files if raw.encode("latin-1") in path.read_bytes()]


def test_a_composite_key_is_matched_in_all_its_parts(platform: Platform, tondo: Tondo) -> None:
    """The same card in another shop stays, and no byte of the whole key is left."""
    lake, home = platform.lake(), platform.home.root
    rows = lake.scan("lake.taps").to_pylist()
    whole = (key_bytes([KEY, 1]) or b"").decode("latin-1")
    assert holding(home / "online", whole)
    key = ("--key", "shop=1", "--key", f"card={KEY}")
    ran = tondo("features", "erase", "pair", "--yes", "-o", "json", *key)
    assert (ran.code, ran.data["left"]) == (0, []), ran.err
    assert not holding(home, whole)
    kept = [row for row in rows if (row["card"], row["shop"]) != (KEY, 1)]
    assert platform.lake().scan("lake.taps").num_rows == len(kept) < len(rows)
    keys = [(v, key_bytes([KEY, s]) or b"") for v in platform.online().views()
            if v.startswith("by_pair@") for s in (0, 1)]  # fmt: skip
    other, gone = platform.online().read(keys, platform.clock.now())
    assert (gone.tail, set(gone.heads) <= {None}) == (None, True)
    assert other.tail is not None


@pytest.mark.parametrize(
    ("arguments", "code", "told"),
    [
        ("card", 2, "--key"),
        ("card --key card", 2, "not a name=value pair"),
        ("card --key kard=a", 2, "no key column 'kard'"),
        ("pair --key card=a", 2, "is missing shop"),
        ("pair --key card=a --key shop=b", 2, "not of type int"),
        ("cart --key card=a", 1, "Did you mean card"),
    ],
)
def test_what_cannot_be_erased(
    empty: Platform, tondo: Tondo, arguments: str, code: int, told: str
) -> None:
    """Unknown entities and keys, missing parts, other types: told with a hint, nothing changed."""
    ran = tondo("features", "erase", *arguments.split(), "--yes")
    assert (ran.code, told in ran.err) == (code, True), ran.err
    assert not empty.home.erasures.exists()


@pytest.mark.thorough
def test_backups_forget_the_entity(platform: Platform, tondo: Tondo, tmp_path: Path) -> None:
    """Each that was made here and is still there, and none is lost for it; others are named."""
    folder, gone = tmp_path / "backups", tmp_path / "unmounted"
    for place in (folder, gone, folder):
        assert tondo("backup", place).code == 0
    shutil.rmtree(gone)
    names = [path.name for path in folder.glob("2*")]
    assert held(folder, KEY)
    ran = tondo(*ERASE)
    assert ran.data["complete"], ran.err
    rows = {Path(row["backup"]).name: row for row in ran.data["backups"]}
    assert {*rows} == {*names, "unmounted"}
    assert [(rows[name]["rows"] > 0, rows[name]["left"]) for name in names] == [(True, "")] * 2
    assert "remove old backups" in rows["unmounted"]["left"]
    assert not held(folder, KEY)
    assert [path.name for path in folder.iterdir() if path.name.startswith(".part")] == []
    assert tondo("restore", folder).code == 0
    assert values_of(open_platform(None), "c1") != {}


@pytest.mark.parametrize("step", [1, 2, 3])
def test_a_backup_outlives_an_erasure_that_is_killed(
    platform: Platform, tondo: Tondo, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: int
) -> None:
    """At each of the moments when folders change places."""
    folder, rename, moves = tmp_path / "backups", Path.rename, list[Path]()
    assert tondo("backup", folder).code == 0

    def moved(path: Path, to: Path) -> Path:
        if path.is_dir() and folder in path.parents:
            moves.append(path)
            if len(moves) == step:
                raise KeyboardInterrupt
        return rename(path, to)

    monkeypatch.setattr(Path, "rename", moved)
    with pytest.raises(KeyboardInterrupt):
        erase_in_backups(platform, lambda home: {"rows": 1, "left": []}, lambda *_: None)
    monkeypatch.undo()
    assert len(list_backups(folder)) == (2 if step == 2 else 1)


def test_where_there_is_nothing_that_is_proven_too(empty: Platform, tondo: Tondo) -> None:
    """An unknown key ends with 0 and a proof that everything was looked at."""
    ran = tondo(*ERASE[:-2])
    assert (ran.code, "nothing to do" in ran.out) == (0, True), ran.out
    (kept,) = empty.home.erasures.glob("*.json")
    proof = json.loads(kept.read_text())
    assert (proof["complete"], proof["rows"], proof["searched"]["done"]) == (True, 0, True)


def test_nobody_is_erased_without_a_yes(
    empty: Platform, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It asks, and anything but a yes changes nothing."""
    monkeypatch.setattr("sys.stdin", io.StringIO("n\n"))
    ran = tondo("features", "erase", "card", "--key", f"card={KEY}")
    assert (ran.code, "Erase card" in ran.err) == (1, True)
    assert not empty.home.erasures.exists()


def test_what_cannot_be_cleaned_is_told(empty: Platform, tondo: Tondo) -> None:
    """A stray file with the key, packed or not, or in its name: left, told without it, exit 1."""
    stray = empty.home.root / "reports"
    stray.mkdir()
    (stray / f"{KEY}.txt").write_text("x")
    with gzip.open(stray / "a.gz", "wt") as file:
        file.write(KEY)
    with closing(sqlite3.connect(stray / "c.db")) as database, database:
        database.execute("CREATE TABLE t (x TEXT)")
        database.execute("INSERT INTO t VALUES (?)", ("-" * 4_000 + KEY * 2 + "-" * 9_000,))
    pq.write_table(pa.table({"m": pa.array([[("a", KEY)]], pa.map_(pa.string(), pa.string()))}),
                   stray / "b.parquet", compression="zstd", write_statistics=False)  # fmt: skip
    ran = tondo(*ERASE)
    assert (ran.code, ran.data["complete"], KEY in ran.out) == (1, False, False)
    assert sorted(left.partition(":")[0] for left in ran.data["left"]) == [
        *("reports/<key>.txt", "reports/a.gz", "reports/b.parquet", "reports/c.db"),
    ]
    assert held(empty.home.erasures, KEY) == []
    shutil.rmtree(stray)
    again = tondo(*ERASE)
    assert (again.code, again.data["erasure"]) == (0, ran.data["erasure"])


def test_what_rows_are_joined_with_goes(tmp_path: Path) -> None:
    """A stream's checkpoint also has states and ids of the entities that its events refer to."""
    spaces = [f"taps@1/taps of other@2/1.0.0/{part}" for part in ("tail", "states", "ids/0")]
    cells = [(KEY.encode(), b"1"), (b"other", b"2")]
    with Checkpoint(tmp_path / "0") as checkpoint:
        checkpoint.save(9, dict.fromkeys(spaces, cells))
    snapshots = CheckpointSnapshots(tmp_path / "shared", LocalArtifacts(tmp_path / "shared"))
    mine = frozenset({KEY.encode()})
    events = SubjectEvents(TAPS, {0: frozenset()}, frozenset())
    assert erase_from_checkpoint(events, 0, tmp_path / "0", snapshots, lambda _: mine, mine) == (
        3,
        0,
    )
    assert held(tmp_path, KEY) == []


def test_errors_about_events_that_the_log_has_no_more_go(tmp_path: Path) -> None:
    """Why an event was put aside may name the key; whose it was cannot be found out any more."""
    reasons = quarantine_changes({3: f"cannot be computed: {KEY}", 7: "of somebody else"})
    with Checkpoint(tmp_path / "0") as checkpoint:
        checkpoint.save(9, {QUARANTINE_SPACE: reasons})
    snapshots = CheckpointSnapshots(tmp_path / "shared", LocalArtifacts(tmp_path / "shared"))
    events = SubjectEvents(TAPS, {0: frozenset()}, frozenset(), first={0: 5})
    none = frozenset[bytes]()
    assert erase_from_checkpoint(events, 0, tmp_path / "0", snapshots, lambda _: none, none) == (
        1,
        0,
    )
    assert held(tmp_path, KEY) == []
    with Checkpoint(tmp_path / "0") as checkpoint:
        assert load_quarantine(checkpoint) == {7: "of somebody else"}
