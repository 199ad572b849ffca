"""Files of a process that ends without cleaning up."""

from __future__ import annotations

import fcntl
import os
import tempfile
from pathlib import Path

import pytest

from tondo.features.system import scratch_folder


def test_what_killed_processes_left_is_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The folders of living processes stay, and so do empty ones, which may be locked next."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(scratch_folder, "_folder", [])
    for name in ("left", "used", "new"):
        folder = tmp_path / f"tondo-own-{name}"
        folder.mkdir()
        if name != "new":
            (folder / "train.parquet").touch()
    used = os.open(tmp_path / "tondo-own-used", os.O_RDONLY)
    try:
        fcntl.flock(used, fcntl.LOCK_SH)
        own = scratch_folder.scratch_folder()
    finally:
        os.close(used)
    there = {path.name.removeprefix("tondo-own-") for path in tmp_path.iterdir()}
    assert there == {"used", "new", own.name.removeprefix("tondo-own-")}
    assert scratch_folder.scratch_folder() == own
