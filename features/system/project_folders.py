"""Locates project roots and import directories."""

from __future__ import annotations

import os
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


def model_files(directory: Path) -> list[Path]:
    """Lists a project's ``models/*/model.py`` files."""
    return sorted(p for p in directory.glob("models/*/*") if p.name.lower() == MODEL_FILE)
