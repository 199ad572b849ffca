"""What the released manual shows still exists; see tests/released/README.md."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import tondo
import tondo.features
import tondo.training

pytestmark = pytest.mark.xdist_group("public surface")

RELEASED = json.loads((Path(__file__).parents[1] / "released" / "surface.json").read_text())


@pytest.fixture(scope="module")
def current(root: Path) -> Any:
    """The surface of the current code."""
    process = subprocess.run(
        [sys.executable, "-m", "tests.released.surface"],
        cwd=root,
        env={"PYTHONPATH": str(root)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert process.returncode == 0, process.stderr
    return json.loads(process.stdout)


def breaking_changes(before: list[str], after: list[str], *, is_python: bool) -> Iterator[str]:
    """Why a call that was valid with one list of parameters may fail with another."""
    old, new = ([name.removesuffix("?") for name in names] for names in (before, after))
    yield from (f"{name} was removed" for name in old if name not in new and name != "*")
    for name in after:
        # A new optional section may have required keys.
        section = name.rpartition(".")[0]
        is_in_new_section = f"{section}?" in after and section not in old
        if not name.endswith("?") and name not in ("*", *before) and not is_in_new_section:
            yield f"{name} is now required"
    positional = old[: old.index("*")] if "*" in old else old
    if is_python and new[: len(positional)] != positional:
        yield f"the positional parameters were {positional}"


@pytest.mark.parametrize("kind", RELEASED)
def test_calls_written_for_the_release_are_still_valid(current: Any, kind: str) -> None:
    """Nothing is removed, reordered or newly required."""
    problems = []
    for name, before in RELEASED[kind].items():
        if name in current[kind]:
            changes = breaking_changes(before, current[kind][name], is_python=kind == "python")
            problems += [f"{name}: {change}" for change in changes]
        else:
            problems.append(f"{name} was removed")
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize(
    ("after", "is_breaking"),
    [
        (["a", "b?", "d?", "*", "c?", "e?"], False),
        (["a?", "b?", "c?"], False),
        (["a", "b?"], True),
        (["a", "b", "*", "c?"], True),
        (["a", "b?", "*", "c?", "d"], True),
        (["a", "d?", "b?", "*", "c?"], True),
        (["a", "*", "b?", "c?"], True),
    ],
)
def test_breaking_changes_are_told_from_additions(after: list[str], is_breaking: bool) -> None:
    """Optional parameters may be added at the end; all else that affects a caller is reported."""
    assert any(breaking_changes(["a", "b?", "*", "c?"], after, is_python=True)) == is_breaking


def test_the_python_surface_has_these_names() -> None:
    """``tondo`` and ``tondo.training`` change only on purpose."""
    assert " ".join(tondo.__all__) == "LocalModel Store __version__ connect init load open"
    assert set(tondo.training.__all__) == {
        *("CanvasModel", "Gates", "Resources", "Spine", "TrainingSet", "load_training_set"),
        *("Bytes", "Image", "Tokens"),
        *("Candidates", "Label", "NaiveRules", "Nearest", "custom_model", "fit_sklearn"),
        *("Metric", "RandomSplit", "RollingSplit", "TimeSplit"),
    }
