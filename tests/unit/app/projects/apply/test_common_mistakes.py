"""Ordinary mistakes on the command line get a specific error with a hint."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable
from pathlib import Path
from random import Random

import pandas as pd
import pytest

import tondo
from tests.support.features.frame_world import (
    FAMILY,
    ORDER,
    QUESTION,
    World,
    examples,
    random_row,
    write_project,
)
from tondo.app.cli import run

pytestmark = pytest.mark.thorough
Command = Callable[[str], str]


@pytest.fixture
def command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Command:
    """Runs a command, which may fail but not unexpectedly; returns its error."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TONDO_HOME", str(tmp_path / "home"))

    def checked(text: str) -> str:
        capsys.readouterr()
        code = run(shlex.split(text))
        error = capsys.readouterr().err.partition("Error: ")[2]
        assert not code or "\nHint: " in error, text
        assert "--debug" not in error, text
        assert "Traceback" not in error, text
        return error

    return checked


def _write_bad_files() -> list[str]:
    rows = pd.DataFrame([random_row(Random(n), [*ORDER, *QUESTION]) for n in range(30)])
    text = rows.to_json(orient="records", date_format="iso")
    whole = {"parquet": rows.to_parquet(), "csv": rows.to_csv().encode(), "json": text.encode()}
    files = {"list.json": b"[]", "object.json": b"{}", "numbers.json": b"[1]"}
    files["nested.json"] = json.dumps([{**row, "more": {}} for row in json.loads(text)]).encode()
    for suffix, content in whole.items():
        files[f"good.{suffix}"], files[f"empty.{suffix}"] = content, b""
        files[f"half.{suffix}"] = content[: len(content) // 2]
        files[f"other.{suffix}"] = whole["csv" if suffix == "parquet" else "parquet"]
    for name, content in files.items():
        Path(name).write_bytes(content)
    Path("folder.csv").mkdir()
    return [*files, "folder.csv", "missing.csv"]


def test_bad_files_and_output_paths(tmp_path: Path, command: Command) -> None:
    """Files are empty, truncated or of another type; outputs are folders, or in missing ones."""
    World(tmp_path)
    join, predict = "features join --features inputs", f"models predict {FAMILY}:1"
    for file in _write_bad_files():
        command(f"features preview {file}")
        command(f"features ingest loads_0 {file}")
        for writer in (join, predict):
            command(f"{writer} --spine {file} --out out.parquet")
    writers = [f"{writer} --spine good.parquet" for writer in (join, predict)]
    for writer in (*writers, f"models export {FAMILY}:1", f"models report {FAMILY}:1"):
        assert "nowhere" in command(f"{writer} --out nowhere/out.csv")
        assert "folder.csv" in command(f"{writer} --out folder.csv")
    assert command(f"{join} --spine list.json --out none.csv") == ""
    assert pd.read_csv("none.csv").columns[-1] == "basket__slow"


@pytest.mark.parametrize(
    ("label", "what"),
    [(None, "no labeled rows"), (1.0, "have the label 1"), (float("inf"), "are infinite")],
)
def test_labels_with_nothing_to_learn(
    tmp_path: Path, command: Command, label: float | None, what: str
) -> None:
    """The error says what is wrong with the labels."""
    _load(tmp_path, [{**row, "y": label} for row in examples(Random(0))])
    assert what in command(f"train {FAMILY} --local")


@pytest.mark.parametrize(
    ("framework", "setting", "what"),
    [
        ("xgboost", "rounds=many", "rounds"),
        ("xgboost", f"seed={10**20}", "seed"),
        ("xgboost", "max_depth=deep", "max_depth"),
        ("lightgbm", "num_leaves=1", "(num_leaves) > (1)\n"),
        ("lightgbm", "num_iterations=many", "LightGBM"),
        ("torch", f"batch_size={10**20}", "batch_size"),
        ("torch", f"hidden=[{10**14}]", "memory"),
    ],
)
def test_bad_parameters(
    tmp_path: Path, command: Command, framework: str, setting: str, what: str
) -> None:
    """The library's complaint comes without its source lines."""
    _load(tmp_path, examples(Random(0)), framework)
    assert what in command(f"train {FAMILY} --local --set {setting}")


def _load(folder: Path, rows: list[dict[str, object]], framework: str = "xgboost") -> None:
    project = write_project(folder / "frames")
    model = project / "models" / "large" / "model.py"
    model.write_text(model.read_text().replace("rounds=8", f"rounds=8, framework={framework!r}"))
    store = tondo.open(folder / "home")
    store.apply(project)
    store.ingest("orders", [random_row(Random(0), ORDER)])
    store.ingest("examples", rows)
