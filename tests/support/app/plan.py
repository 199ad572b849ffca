"""Edits the files of a project."""

from __future__ import annotations

from pathlib import Path


def edit(file: Path, old: str, new: str) -> None:
    """Changes a file of a project."""
    text = file.read_text()
    assert old in text
    file.write_text(text.replace(old, new))
