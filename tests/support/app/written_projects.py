"""Writes objects as a project, and compares them with what the ordinary loader reads."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import tondo.features as f
from tondo.app.projects.apply.service.loading.paths import load_library, load_path
from tondo.app.projects.apply.service.writing import project_files
from tondo.features.definitions.serial import to_data
from tondo.training import CanvasModel
from tondo.training.caching.keys import serialize_definition
from tondo.training.writing.folder import write_files


def round_trip(folder: Path, *objects: Any) -> str:
    """Fails unless the project defines the same objects. Returns the text of definitions.py."""
    write_files(folder, project_files("shop", objects), overwrite=True)
    models = [each for each in objects if isinstance(each, CanvasModel)]
    expected = f.Library()
    expected.add(*(each for each in objects if not isinstance(each, CanvasModel)))
    for model in models:
        expected.add(*model.services, *model.spine.sources())
    assert _stored(load_library(folder)) == _stored(expected)
    loaded = load_path(folder)
    assert not loaded.warnings
    assert {each.family: serialize_definition(each) for each in loaded.models} == {
        each.family: serialize_definition(each) for each in models
    }
    return (folder / "definitions.py").read_text()


def _stored(library: f.Library) -> list[str]:
    return sorted(repr(to_data(each)) for each in library.definitions())


def assert_passes_ruff(folder: Path) -> None:
    """Lints a project as its owner would."""
    command = [sys.executable, "-m", "ruff", "check", "--isolated", "--no-cache"]
    options = ["--line-length=100", "--target-version=py314", "--select=E,F,W,I,B,UP,SIM,N,DTZ"]
    result = subprocess.run([*command, *options], cwd=folder, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
