"""What every command and every replica loads at its start."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.client_methods import OPERATIONS_FILE, STUB_FILE, operations_text, stub_text

UNWANTED = ["jsonschema", "python_calamine", "pyarrow.parquet", "tondo.genai_gateway.exchange"]


def loaded_modules(root: Path, code: str, candidates: list[str]) -> list[str]:
    """Runs code in a new interpreter, and returns the candidates that it has imported."""
    probe = f"import sys\n{code}\nprint(*[n for n in {candidates!r} if n in sys.modules])"
    paths = os.pathsep.join([str(root), *sys.path])
    done = subprocess.run(
        [sys.executable, "-c", probe],
        cwd=root,
        env={**os.environ, "PYTHONPATH": paths},
        capture_output=True,
        text=True,
        timeout=120,
        check=True,
    )
    return done.stdout.split()


def test_a_command_does_not_load_the_gateway_or_the_file_readers(root: Path) -> None:
    """The audit log and the quotas are part of each command, and must stay cheap to import."""
    modules = "tondo.app.cli, tondo.app.client.local, tondo.app.projects.apply.operations"
    assert loaded_modules(root, f"import {modules}", UNWANTED) == []


def test_up_launches_ray_before_its_large_imports(
    root: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They then run on another core while the head starts."""
    monkeypatch.setenv("HOME", str(tmp_path))
    code = "from tondo.app.cluster.lifecycle.service import head, starting; head.ensure_token()"
    assert loaded_modules(root, code, ["ray", "pandas", "fastapi", "pyiceberg"]) == []


def test_up_does_not_load_the_routes_or_the_lake(root: Path) -> None:
    """Nor do the control actor and the predictors, whose code it imports."""
    code = "import tondo.app.api.on_ray, tondo.app.cluster.lifecycle.service.loop.on_ray"
    unwanted = ["tondo.app.api.application", "pyiceberg", "sqlalchemy", "ray.data", "ray.train"]
    assert loaded_modules(root, code, unwanted) == []


def test_the_prediction_writer_starts_without_serve_or_the_lake(root: Path, tmp_path: Path) -> None:
    """It starts at the same time as the predictors, and has nothing to write yet."""
    code = f"""
import tondo.actors.online.prediction_writer
from tondo.app.cluster.lifecycle.service.actor_factories import open_predictions
open_predictions({str(tmp_path)!r})
"""
    assert loaded_modules(root, code, ["ray.serve", "pyiceberg"]) == []


def test_connecting_loads_no_engine_and_no_command_line(root: Path) -> None:
    code = "import tondo; tondo.connect('https://tondo.example.com', 'key')"
    assert loaded_modules(root, code, ["numpy", "pyarrow", "pydantic", "ray", "typer"]) == []


def test_the_clients_methods_are_current() -> None:
    assert OPERATIONS_FILE.read_text() == operations_text(), "Run: make docs"
    assert STUB_FILE.read_text() == stub_text(), "Run: make docs"
