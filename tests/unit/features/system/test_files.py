"""Atomic writes."""

from __future__ import annotations

from pathlib import Path

import pytest

from tondo.features.system.files import atomic_write, unique_temp_path, write_file


def contents(folder: Path) -> dict[str, str]:
    """The text of each file, including hidden ones."""
    return {path.name: path.read_text() for path in folder.iterdir()}


def test_a_failed_write_keeps_the_old_file(tmp_path: Path) -> None:
    """The temporary file is removed too."""
    path = tmp_path / "state.json"
    path.write_text("old")
    with pytest.raises(UnicodeError), atomic_write(path) as temporary:
        temporary.write_text("é", encoding="ascii")
    assert contents(tmp_path) == {"state.json": "old"}


def test_a_write_replaces_what_a_crash_left(tmp_path: Path) -> None:
    """Otherwise erased rows could survive in a temporary file."""
    (tmp_path / "state.part").write_text("left over")
    write_file(tmp_path / "state.json", b"new")
    assert contents(tmp_path) == {"state.json": "new"}


@pytest.mark.parametrize(("overwrite", "winner"), [(True, "last"), (False, "first")])
def test_one_of_two_concurrent_writers_wins(tmp_path: Path, overwrite: bool, winner: str) -> None:
    """Neither fails or leaves a file behind."""
    path = tmp_path / "state.json"
    with (
        atomic_write(path, unique_temp_path(path), overwrite=overwrite) as last,
        atomic_write(path, unique_temp_path(path), overwrite=overwrite) as first,
    ):
        last.write_text("last")
        first.write_text("first")
        assert not path.exists()
    assert contents(tmp_path) == {"state.json": winner}
