"""Locates project roots and import directories."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

PROJECT_FILE, DEFINITIONS_FILE = "project.yaml", "definitions.py"
MODEL_FILE = "model.py"
PROJECT_FILES = (PROJECT_FILE, "project.yml")


def is_project(folder: Path) -> bool:
    """Whether a folder has a project file."""
    return any(os.path.exists(folder / name) for name in PROJECT_FILES)


def find_import_roots(file: Path) -> tuple[Path, Path]:
    """Returns a file's directory and its project root, which defaults to that directory."""
    markers = (*PROJECT_FILES, DEFINITIONS_FILE)
    project_roots = (p for p in file.parents if any((p / name).exists() for name in markers))
    return file.parent, next(project_roots, file.parent)


def is_project_entry(path: Path) -> bool:
    """Whether a file or folder is neither hidden, nor a cache, nor a virtual environment."""
    return not (path.name.startswith((".", "__pycache__")) or os.path.exists(path / "pyvenv.cfg"))


def list_project_files(project: Path, home: Path | None = None) -> Iterator[Path]:
    """Yields the project entries below a folder, except in Tondo's ``home``. Follows links."""
    for parent, folders, names in os.walk(project, followlinks=True):
        folder = Path(parent)
        if folder.resolve() in (home, *map(Path.resolve, folder.parents)):
            folders.clear()
            continue
        folders[:] = [name for name in folders if is_project_entry(folder / name)]
        yield from filter(Path.is_file, (folder / name for name in names if name[0] != "."))


def model_files(directory: Path) -> list[Path]:
    """Lists a project's ``models/*/model.py`` files."""
    return sorted(p for p in directory.glob("models/*/*") if p.name.lower() == MODEL_FILE)
