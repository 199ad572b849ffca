"""Snapshots of checkpoints: a partition can begin on a node that has never seen it."""

from __future__ import annotations

import logging
from pathlib import Path

import pytest

from tests.support.features.snapshots import found, saved
from tondo.features.errors import Conflict
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.snapshots import CheckpointSnapshots, open_checkpoint
from tondo.training.artifacts import LocalArtifacts

SECRET = b"a key that is erased"


@pytest.fixture
def snapshots(tmp_path: Path) -> CheckpointSnapshots:
    """Where nobody has put one yet."""
    return CheckpointSnapshots(tmp_path / "shared", LocalArtifacts(tmp_path / "shared"))


def stored(folder: Path) -> list[Path]:
    """The files that snapshots take, the furthest last."""
    records = sorted(path.name for path in folder.iterdir() if path.is_file())
    files = [path for path in folder.rglob("sha256/*/*") if path.is_file()]
    return [next(f for f in files if f.name == name.split("-")[1]) for name in records] + [
        file for file in files if not any(file.name in name for name in records)
    ]


def test_another_node_begins_where_the_snapshot_is(
    tmp_path: Path, snapshots: CheckpointSnapshots
) -> None:
    """Whole: offset, cells and meta; without one it begins with nothing."""
    assert found(tmp_path / "b", snapshots) == (0, None, None)
    saved(tmp_path / "a", snapshots, 5, 7)
    assert found(tmp_path / "b", snapshots) == (7, b"7", b"7")


def test_who_is_further_counts(tmp_path: Path, snapshots: CheckpointSnapshots) -> None:
    """A checkpoint that is ahead of all snapshots stays, one that is behind gives way."""
    saved(tmp_path / "a", snapshots, 5)
    with Checkpoint(tmp_path / "a") as checkpoint:
        checkpoint.save(6, {"s": [(b"k", b"6")]})
    assert found(tmp_path / "a", snapshots) == (6, b"6", b"5")
    saved(tmp_path / "b", snapshots, 9)
    assert found(tmp_path / "a", snapshots) == (9, b"9", b"9")
    with Checkpoint(tmp_path / "c") as old:
        old.save(3, {"s": [(b"k", b"3")]})
        assert snapshots.take(old) == 9
    assert found(tmp_path / "c", snapshots) == (9, b"9", b"9")


def test_old_snapshots_are_removed(tmp_path: Path, snapshots: CheckpointSnapshots) -> None:
    """Two stay, and of the others no byte; nor of what a crash left."""
    torn = tmp_path / "shared" / "sha256" / ".part-x"
    saved(tmp_path / "a", snapshots, 1)
    torn.mkdir()
    (torn / "half").write_bytes(b"half")
    saved(tmp_path / "a", snapshots, 2, 3, 4)
    assert len(stored(tmp_path / "shared")) == 2
    assert not torn.exists()
    assert snapshots.offset() == 4


def test_a_damaged_snapshot_is_passed_over(
    tmp_path: Path, snapshots: CheckpointSnapshots, caplog: pytest.LogCaptureFixture
) -> None:
    """It is told, and the one before is begun from; if all are, the log is read from its start."""
    saved(tmp_path / "a", snapshots, 5, 7)
    before, last = stored(tmp_path / "shared")
    last.write_bytes(last.read_bytes()[:-1] + b"?")
    assert found(tmp_path / "b", snapshots) == (5, b"5", b"5")
    assert "cannot restore the snapshot at offset 7" in caplog.text
    before.unlink()
    assert found(tmp_path / "c", snapshots) == (0, None, None)


def test_a_damaged_checkpoint_gives_way(
    tmp_path: Path, snapshots: CheckpointSnapshots, caplog: pytest.LogCaptureFixture
) -> None:
    """To a snapshot, whether the damage shows when it is opened or only when it is read."""
    saved(tmp_path / "a", snapshots, 5)
    (tmp_path / "a" / "data.mdb").write_bytes(b"nothing that LMDB knows" * 1_000)
    assert found(tmp_path / "a", snapshots) == (5, b"5", b"5")
    (tmp_path / "a" / "damaged").touch()  # so a reader leaves it that met a damaged page
    assert found(tmp_path / "a", snapshots) == (5, b"5", b"5")
    assert caplog.text.count("rebuilding the checkpoint") == 2
    caplog.clear()
    caplog.set_level(logging.INFO)
    assert found(tmp_path / "a", snapshots) == (5, b"5", b"5")
    assert caplog.text == ""


def test_a_checkpoint_that_is_open_is_left_alone(
    tmp_path: Path, snapshots: CheckpointSnapshots
) -> None:
    """Somebody works on it: no snapshot takes its place."""
    saved(tmp_path / "b", snapshots, 9)
    with Checkpoint(tmp_path / "a") as checkpoint:
        with pytest.raises(Conflict, match="already open"):
            open_checkpoint(tmp_path / "a", snapshots)
        checkpoint.save(1, {})


def test_what_is_erased_is_in_no_snapshot(tmp_path: Path, snapshots: CheckpointSnapshots) -> None:
    """Nor a cell that was deleted before, which LMDB keeps in its file; everything else stays."""
    with Checkpoint(tmp_path / "a") as checkpoint:
        checkpoint.save(1, {"s": [(SECRET, b"1"), (SECRET + b"2", b"1"), (b"k", b"1")]})
        snapshots.take(checkpoint)
        checkpoint.save(2, {"s": [(SECRET + b"2", None)]})
        snapshots.take(checkpoint)
    leftover = tmp_path / "shared" / "copy"
    leftover.mkdir()
    (leftover / "data.mdb").write_bytes(SECRET)
    assert snapshots.erase(lambda space, key, value: key.startswith(SECRET), [SECRET]) == 3
    assert snapshots.erase(lambda space, key, value: key.startswith(SECRET), [SECRET]) == 0
    files = [path for path in (tmp_path / "shared").rglob("*") if path.is_file()]
    assert [path for path in files if SECRET in path.read_bytes()] == []
    assert found(tmp_path / "b", snapshots) == (2, b"1", None)
