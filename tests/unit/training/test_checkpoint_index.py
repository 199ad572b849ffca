"""Repairing Ray Train's list of checkpoints, wherever a write was interrupted."""

from __future__ import annotations

import pytest
from pyarrow.fs import LocalFileSystem

from tondo.training.on_ray.checkpoint_index import BACKUP_FILE, INDEX_FILE, CheckpointIndex

OLD, NEW = b'{"checkpoints": [1, 2]}', b'{"checkpoints": [2, 3]}'
INCOMPLETE = [NEW[:length] for length in range(len(NEW))]


def repaired(folder, index, backup):
    """The contents of both files after a repair; None stands for a missing file."""
    paths = (folder / INDEX_FILE, folder / BACKUP_FILE)
    for path, content in zip(paths, (index, backup), strict=True):
        path.unlink(missing_ok=True)
        if content is not None:
            path.write_bytes(content)
    CheckpointIndex(LocalFileSystem(), str(folder)).repair()
    return tuple(path.read_bytes() if path.exists() else None for path in paths)


def test_a_complete_list_wins(tmp_path):
    """An older backup may name checkpoints that Ray has deleted since."""
    for backup in (None, OLD, *INCOMPLETE):
        assert repaired(tmp_path, NEW, backup) == (NEW, NEW)


def test_an_incomplete_list_is_restored(tmp_path):
    """Ray deletes old checkpoints only after it has written the list."""
    for index in INCOMPLETE:
        assert repaired(tmp_path, index, OLD) == (OLD, OLD)


@pytest.mark.parametrize("backup", [None, b""])
def test_without_a_backup_the_run_starts_over(tmp_path, caplog, backup):
    """This is logged, unless the run is new."""
    assert repaired(tmp_path, None, backup)[0] is None
    assert caplog.text == ""
    assert repaired(tmp_path, b"", backup)[0] is None
    assert "starts from round 0" in caplog.text
