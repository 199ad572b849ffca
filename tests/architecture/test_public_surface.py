"""The public surface of every release still exists; see tests/released/README.md."""

from __future__ import annotations

import inspect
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

RELEASED = Path(__file__).resolve().parents[1] / "released"
PYTHON = ("features", "lake", "models", "registry")
KINDS = ("commands", *PYTHON, "routes", "settings")
LATER_SURFACES = {
    path.stem.removeprefix("surface-"): json.loads(path.read_text())
    for path in sorted(RELEASED.glob("surface-v*.json"))
    if path.name != "surface-v1.json"
}
RENAMED = {"tondo.serving.Predictor.having": {"wanted": "desired"}}
"""Positional parameters that a release renamed. Their old names still work as keywords."""
FORWARDED = {"tondo.Store.create_set": ("tondo.Store.make_set", "tondo.Store.join")}
"""Functions that pass ``**kwargs`` on, with the functions whose keywords they accept."""

STORE = {
    *("apply", "audit", "check", "create_set", "decide", "delete", "describe", "diff", "doctor"),
    *("down", "experiment", "explain", "export_model", "features", "get", "home", "import_model"),
    *("ingest", "join", "label", "lineage", "materialize", "model_health", "models", "plan"),
    *("predict", "predict_rows", "preview", "promote", "prune_models", "resource", "resources"),
    *(
        "replay",
        "restart",
        "resume",
        "rollout",
        "search_features",
        "search_models",
        "sets",
        "slo",
        "stats",
        "status",
        "train",
        "undo",
    ),
    *("up", "verify_audit", "watch", "alerts", "aliases", "cancel_run", "compare_models", "model"),
    *(
        "run",
        "runs",
        "follow_run",
        "silence",
        "tables",
        "table_history",
        "training_set",
        "keys",
        "create_key",
        "revoke_key",
    ),
}


def print_surface(root: Path, *script: str) -> Any:
    """Runs a script that prints the surface of the current code."""
    process = subprocess.run(
        [sys.executable, *script],
        cwd=root,
        env={"PYTHONPATH": str(root)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert process.returncode == 0, process.stderr
    return json.loads(process.stdout)


@pytest.fixture(scope="module")
def today(root: Path) -> Any:
    """The current surface, in the form of format 1."""
    return print_surface(root, str(RELEASED / "surface.py"))


@pytest.fixture(scope="module")
def current(root: Path) -> Any:
    """The current surface, in the form of later formats."""
    surface = print_surface(root, "-m", "tests.released.surface_v2")
    python = surface["python"]
    for name, targets in FORWARDED.items():
        if "**kwargs?" in python[name]:
            python[name] += [each for target in targets for each in python[target] if "?" in each]
    return surface


def with_current_names(name: str, parameters: list[str]) -> list[str]:
    """Parameters of a release, in which those that were renamed since have both names."""
    for old, new in RENAMED.get(name, {}).items():
        if old in parameters:
            parameters = [*(new if each == old else each for each in parameters), "*", f"{old}?"]
    return parameters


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


@pytest.mark.parametrize(
    ("release", "kind"),
    [(release, kind) for release, kinds in LATER_SURFACES.items() for kind in kinds],
)
def test_calls_written_for_a_release_are_still_valid(current: Any, release: str, kind: str) -> None:
    """Nothing is removed, reordered or newly required."""
    problems = []
    for name, before in LATER_SURFACES[release][kind].items():
        if name in current[kind]:
            changes = breaking_changes(
                with_current_names(name, before), current[kind][name], is_python=kind == "python"
            )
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


@pytest.mark.parametrize("kind", KINDS)
def test_what_was_released_is_still_there(today: Any, kind: str) -> None:
    """No name is lost, and arguments keep their names and order; new ones come after them."""
    released = json.loads((RELEASED / "surface-v1.json").read_text())[kind]
    lost = {
        name: arguments
        for name, arguments in released.items()
        if name not in today[kind]
        or (set(arguments) - set(today[kind][name]))
        or (kind in PYTHON and today[kind][name][: len(arguments)] != arguments)
    }
    assert lost == {}


def test_the_python_surface_has_these_names() -> None:
    """``tondo``, its methods and ``tondo.training`` change only on purpose."""
    assert " ".join(tondo.__all__) == "LocalModel Store __version__ connect init load open"
    methods = {name for name, _ in inspect.getmembers(tondo.Store) if not name.startswith("_")}
    assert methods >= STORE
    assert set(tondo.training.__all__) == {
        *("CanvasModel", "Gates", "Resources", "Spine", "TrainingSet", "load_training_set"),
        *("Candidates", "Label", "NaiveRules", "Nearest", "custom_model", "fit_sklearn"),
        *("Metric", "RandomSplit", "RollingSplit", "TimeSplit"),
    }
