"""The public surface: what release 0.1 had is there, and what Python programs may use is listed."""

from __future__ import annotations

import inspect
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import tondo
import tondo.features
import tondo.training

RELEASED = Path(__file__).resolve().parents[1] / "released"
PYTHON = ("features", "lake", "models", "registry")
KINDS = ("commands", *PYTHON, "routes", "settings")

STORE = {
    *("apply", "audit", "check", "create_set", "decide", "delete", "describe", "diff", "doctor"),
    *("down", "experiment", "explain", "export_model", "features", "get", "home", "import_model"),
    *("ingest", "join", "label", "lineage", "materialize", "model_health", "models", "plan"),
    *("predict", "predict_rows", "preview", "promote", "prune_models", "resource", "resources"),
    *(
        "restart",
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


@pytest.fixture(scope="module")
def today(root: Path) -> dict[str, dict[str, list[str]]]:
    """The surface as the program of release 0.1 finds it."""
    found = subprocess.run(
        [sys.executable, str(RELEASED / "surface.py")],
        cwd=root,
        env={"PYTHONPATH": str(root)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert found.returncode == 0, found.stderr
    return dict(json.loads(found.stdout))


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
    assert tondo.__all__ == ["Store", "__version__", "connect", "open"]
    methods = {name for name, _ in inspect.getmembers(tondo.Store) if not name.startswith("_")}
    assert methods >= STORE
    assert set(tondo.training.__all__) == {
        *("CanvasModel", "Gates", "Resources", "Spine", "TrainingSet", "load_training_set"),
        *("custom_model", "fit_sklearn"),
        *("RandomSplit", "RollingSplit", "TimeSplit"),
    }
