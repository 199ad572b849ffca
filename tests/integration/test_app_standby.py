"""The copy of a home on the storage, from which a new machine goes on."""

from __future__ import annotations

import secrets
import sqlite3
from pathlib import Path

import pytest

from tests.servers.storage import StorageServer
from tondo.app.cluster.backup.service.standby import (
    StandbyReplicator,
    is_standby_enabled,
    promote_to_primary,
    replace_with_standby_copy,
)
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features.system.storage import open_storage

SERVERS = {
    "TONDO_STATE_URL": "postgresql://tondo@db.example.com/tondo",
    "TONDO_ONLINE_STORE": "redis",
    "TONDO_STREAM_LOG": "redis",
}
FILES = {"keys/keys.json": "[]", "keys/operator": "secret", "runs/a/report.json": "{}"}


@pytest.fixture
def environment(storage: StorageServer, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """The settings of an installation whose state is on servers."""
    for name, value in storage.environment.items():
        monkeypatch.setenv(name, value)
    bucket = storage.bucket(f"standby-{secrets.token_hex(4)}")
    return {**SERVERS, "TONDO_STORAGE_URL": f"{bucket}/tondo"}


def machine(environment: dict[str, str], disk: Path) -> Platform:
    """The installation on a machine."""
    return Platform(load_settings(environ=environment | {"TONDO_HOME": str(disk / "home")}))


@pytest.fixture
def first(environment: dict[str, str], tmp_path: Path) -> Platform:
    """The machine that has the home, with some files."""
    platform = machine(environment, tmp_path / "first")
    for name, text in FILES.items():
        file = platform.home.root / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    platform.home.levels.parent.mkdir()
    with sqlite3.connect(platform.home.levels) as levels:
        levels.execute("PRAGMA journal_mode=WAL")
        levels.execute("CREATE TABLE t (x)")
    return platform


def stored(platform: Platform) -> dict[str, int]:
    """The objects of the copy, with the time at which each was written."""
    found = open_storage(platform.settings.storage.url).at("home").found()
    return {file.path: file.mtime_ns for file in found}


def test_a_new_machine_has_all_that_the_lost_one_had(
    first: Platform, environment: dict[str, str], tmp_path: Path
) -> None:
    """Databases with their last rows, and nothing that others could read."""
    standby = StandbyReplicator(first)
    standby.update()
    with sqlite3.connect(first.home.levels) as levels:
        levels.execute("INSERT INTO t VALUES (7)")
        levels.commit()
        standby.update()  # while the row is only in the database's log
    second = machine(environment, tmp_path / "second")
    assert promote_to_primary(second.home, second.settings)
    for name, text in FILES.items():
        file = second.home.root / name
        assert file.read_text() == text
        assert file.stat().st_mode & 0o077 == 0
    with sqlite3.connect(second.home.levels) as levels:
        assert levels.execute("SELECT x FROM t").fetchall() == [(7,)]
    assert promote_to_primary(second.home, second.settings) == ""  # it has the home already


def test_only_changes_are_stored(first: Platform) -> None:
    """And what was removed from the home, such as a person's data, leaves the copy too."""
    standby = StandbyReplicator(first)
    standby.update()
    before = stored(first)
    standby.update()
    assert stored(first) == before
    (first.home.root / "runs/a/report.json").unlink()
    (first.home.root / "runs/b.json").write_text("new")
    standby.update()
    after = stored(first)
    assert {name for name in after.items() if "/files/" in name[0]} - before.items()
    assert len([name for name in after if "/files/" in name]) == len(FILES) + 1
    again = StandbyReplicator(first)  # as after a restart of the control actor
    again.update()
    assert len([n for n, at in stored(first).items() if before.get(n) == at]) == len(FILES)


def test_newer_files_stay(first: Platform, environment: dict[str, str], tmp_path: Path) -> None:
    """Those that other nodes had, which are seconds old, count more than the copy."""
    StandbyReplicator(first).update()
    second = machine(environment, tmp_path / "second")
    second.home.keys.parent.mkdir(parents=True)
    second.home.keys.write_text("[1]")
    second.home.run.mkdir()
    second.home.copied.touch()
    assert promote_to_primary(second.home, second.settings)
    assert second.home.keys.read_text() == "[1]"
    assert second.home.operator_key.read_text() == "secret"
    assert not second.home.copied.exists()


def test_a_failed_start_does_not_replace_the_audit_log(first, environment, tmp_path):
    first.home.changes.write_text("history\n")
    StandbyReplicator(first).update()
    second = machine(environment, tmp_path / "second")
    second.home.changes.parent.mkdir(parents=True)
    second.home.changes.write_text("Ray was not up yet\n")
    promote_to_primary(second.home, second.settings)
    assert second.home.changes.read_text() == "history\n"


def test_a_head_that_is_used_again_drops_its_outdated_files(first, environment, tmp_path):
    StandbyReplicator(first).update()
    second = machine(environment, tmp_path / "second")
    replace_with_standby_copy(second.home, second.settings)
    (second.home.root / "runs/a/report.json").unlink()
    second.home.keys.write_text("[2]")
    second.home.tracking.mkdir()
    (second.home.tracking / "plot.png").write_text("new")
    StandbyReplicator(second).update()

    replace_with_standby_copy(first.home, first.settings)
    assert not (first.home.root / "runs/a/report.json").exists()
    assert first.home.keys.read_text() == "[2]"
    assert (first.home.tracking / "plot.png").read_text() == "new"
    assert not list(first.home.root.rglob("*-wal"))


@pytest.mark.parametrize(
    ("changed", "kept"),
    [
        ({}, True),
        ({"TONDO_ONLINE_STORE": "embedded"}, False),
        ({"TONDO_STATE_URL": "", "TONDO_STORAGE_URL": ""}, False),
    ],
)
def test_there_is_a_copy_if_servers_keep_the_rest(
    environment: dict[str, str], changed: dict[str, str], kept: bool, tmp_path: Path
) -> None:
    """Else a new machine would go on without features or events, and say nothing."""
    assert is_standby_enabled(machine(environment | changed, tmp_path).settings) == kept
