"""A home that was copied while others wrote to it is whole, and answers as before."""

from __future__ import annotations

import json
import shutil
import threading
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import Tondo
from tests.support.app.backup import labels
from tests.support.app.backup import shop as shop
from tests.support.app.edges import up
from tests.support.app.released_answers import ANSWERS, check_holds
from tondo.app.installation.compose import open_platform
from tondo.genai_gateway.records.chain import encode_chained_line


def test_a_restored_home_answers_as_before(shop: Path, tondo: Tondo) -> None:
    """Whatever happened to the home since, even if nothing is left of it."""
    assert tondo("backup", "../backups").code == 0
    shutil.rmtree(shop / ".tondo")
    ran = tondo("restore", "../backups", "--yes", "-o", "json")
    assert (ran.code, ran.data) == (0, [])
    for read in ANSWERS["reads"]:
        said = tondo(*read["run"], "-o", "json")
        assert said.code == 0, said.err
        check_holds(json.loads(said.out.replace(str(shop), "SHOP")), read["said"], "answer")
    again = tondo("features", "ingest", "orders", "streamed.csv", "--stream", "-o", "json")
    assert again.data["nothingToDo"]
    assert {row["problem"] for row in tondo("audit", "verify", "-o", "json").data} == {""}


@pytest.mark.thorough
def test_what_came_after_a_backup_is_named_and_kept(
    shop: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Changes, rows, events and erasures: they are in the former home, which keeps its files."""
    tondo("backup", "../backups")
    tondo("models", "label", "shop.returned", "team=eta")
    tondo("keys", "create", "late")
    rows = tondo("features", "ingest", "orders", "later.csv", "--stream", "-o", "json").data["rows"]
    assert tondo("features", "erase", "customer", "--key", "customer=c1", "--yes").code == 0
    ran = tondo("restore", "../backups", "-o", "json")
    changes = {(row["what"], row["name"]): row["change"] for row in ran.data}
    assert changes["model", "shop.returned:1"] == "label"
    assert changes["stream", "orders"] == f"+{rows} events"
    assert not any(what == "erasure" for what, _ in changes)  # it cleaned the backup too
    assert labels(tondo) == {}
    (former,) = shop.glob(".tondo.before-*")
    monkeypatch.setenv("TONDO_HOME", str(former))
    assert labels(tondo) == {"team": "eta"}


def test_a_restored_home_has_no_revoked_key(shop: Path, tondo: Tondo) -> None:
    """Those that were made since still work; a home that was lost gets the keys of the backup."""
    assert tondo("keys", "create", "leaked", "--role", "owner", "--project", "shop").code == 0
    assert tondo("backup", "../backups").code == 0
    assert tondo("keys", "revoke", "leaked").code == 0
    assert tondo("keys", "create", "new", "--role", "viewer").code == 0
    assert tondo("restore", "../backups").code == 0
    assert [key["name"] for key in tondo("keys", "list", "-o", "json").data] == ["checkout", "new"]
    assert tondo("audit", "--of", "platform", "-o", "json").data[-1]["action"] == "restore"
    shutil.rmtree(open_platform().home.root)
    assert tondo("restore", "../backups", "--yes").code == 0
    assert [key["name"] for key in tondo("keys", "list", "-o", "json").data] == [
        "checkout",
        "leaked",
    ]


def test_a_copy_is_whole_while_others_write(shop: Path, tondo: Tondo) -> None:
    """Each table, stream and model that it names is there, and its records of changes hold."""
    platform, over, written = open_platform(), threading.Event(), []

    def write() -> None:
        lake = platform.lake()
        rows = lake.scan("lake.orders").slice(0, 5)
        while not over.is_set():
            lake.append("lake.orders", rows)
            with platform.gallery_writer("a test") as gallery:
                gallery.label("shop.returned", 1, {"round": str(len(written))})
            written.append(1)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        for _ in range(2):
            assert tondo("backup", "../backups").code == 0
    finally:
        over.set()
        writer.join()
    for backup in sorted((shop.parent / "backups").glob("2*")):
        assert tondo("restore", backup).code == 0
        lake = open_platform().lake()
        for table in lake.tables():
            assert lake.scan(table).num_rows == lake.describe(table).rows
        assert {row["problem"] for row in tondo("audit", "verify", "-o", "json").data} == {""}
    assert written


def test_a_later_backup_takes_room_only_for_what_is_new(shop: Path, tondo: Tondo) -> None:
    """Its other files are links, which stay when the earlier backup is removed."""
    backups = shop.parent / "backups"
    tondo("backup", backups)
    (first,) = backups.glob("2*")
    tondo("backup", backups)
    second = max(backups.glob("2*"))
    files = [path.relative_to(first) for path in first.rglob("*.parquet")]
    assert files
    assert all((first / file).samefile(second / file) for file in files)
    assert tondo("backup", backups, "--keep", "1").code == 0
    assert not first.exists()
    assert tondo("restore", backups).code == 0
    assert tondo("models", "search", "alias=champion").code == 0


def test_damage_is_reported_and_older_backups_are_retained(shop: Path, tondo: Tondo) -> None:
    """A backup of a damaged home keeps what there is, and the whole ones before it."""
    backups = shop.parent / "backups"
    tondo("backup", backups)
    registry = shop / ".tondo/gallery/gallery.db"
    registry.write_bytes(b"?" * 20_000)
    ran = tondo("backup", backups, "--keep", "1")
    assert ran.code == 1
    assert "gallery.db" in ran.err
    first, second = sorted(backups.glob("2*"))
    assert (second / "home/gallery/gallery.db").read_bytes() == registry.read_bytes()
    assert tondo("restore", first).code == 0
    assert labels(tondo) == {}


@pytest.mark.parametrize("harm", [Path.unlink, lambda path: path.write_bytes(b"?")])
def test_a_damaged_backup_changes_nothing(shop: Path, tondo: Tondo, harm: Any) -> None:
    """Its digests tell, whatever file it is."""
    tondo("backup", "../backups")
    harm(next((shop.parent / "backups").rglob("manifest.json")))
    ran = tondo("restore", "../backups")
    assert (ran.code, "differs from what was backed up" in ran.err) == (1, True)
    assert labels(tondo) == {}
    assert [path.name for path in shop.glob(".tondo*")] == [".tondo"]


def test_backup_and_restore_errors_have_hints(
    shop: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A folder in the home, nothing to restore, and a platform that is running."""
    assert "must be outside the Tondo home" in tondo("backup", ".tondo/backups").err
    assert "the folder that you passed to tondo backup" in tondo("restore", ".").err
    assert tondo("backup", (shop.parent / "backups").as_uri()).code == 0
    assert "cannot be opened" in tondo("restore", "ftp://backups/shop").err
    home = up().home
    assert tondo("backup", "../backups").code == 0
    ran = tondo("restore", "../backups")
    assert (ran.code, "tondo down" in ran.err) == (1, True)
    home.cluster.unlink()
    assert tondo("restore", "../backups").code == 0
    assert not home.cluster.exists()
    monkeypatch.setenv("TONDO_HOME", "nothing")
    assert "nothing to back up" in tondo("backup", "../backups").err


def test_the_audit_log_survives_restores(shop: Path, tondo: Tondo) -> None:
    """Going back and forth loses and repeats no entry, and marks exactly what is undone."""

    def audit() -> list[tuple[str, str, str, bool]]:
        assert {row["problem"] for row in tondo("audit", "verify", "-o", "json").data} == {""}
        rows = tondo("audit", "-o", "json").data
        rows = [row for row in rows if row["subject"] != "Platform/backup"]
        return [(r["at"], r["subject"], r["action"], "undone" in r["reason"]) for r in rows]

    tondo("keys", "create", "old")
    tondo("backup", "../first")
    early = audit()
    tondo("keys", "revoke", "old")
    tondo("models", "label", "shop.returned", "team=eta")
    tondo("alerts", "silence", "Project/shop", "--for", "1h")
    tondo("backup", "../second")
    late = audit()
    undone = [(*row[:3], row[1] != "Key/old") for row in late[len(early) :]]
    assert len(undone) >= 3
    lost = tondo("restore", "../first", "-o", "json").data
    assert ("old", "revoke (kept)") in [(row["name"], row["change"]) for row in lost]
    assert audit() == early + undone
    tondo("restore", "../first")
    assert audit() == early + undone
    tondo("restore", "../second")
    assert audit() == late


def test_a_restore_does_not_launder_an_altered_entry(shop: Path, tondo: Tondo) -> None:
    """It is reported and left out; the entries after it, and the gateway's, are kept."""
    tondo("backup", "../backups")
    tondo("keys", "create", "first")
    tondo("keys", "create", "second")
    home = open_platform().home
    home.changes.write_text(home.changes.read_text().replace('"first"', '"forged"'))
    requests = home.root / "llm/audit/replica.jsonl"
    requests.parent.mkdir(parents=True, exist_ok=True)
    requests.write_bytes(line := encode_chained_line("0" * 64, {})[1])
    assert "damaged" in tondo("restore", "../backups").out
    keys = tondo("audit", "--of", "Key", "--since", "1h").out
    assert ("forged" in keys, "second" in keys) == (False, True)
    assert requests.read_bytes() == line
