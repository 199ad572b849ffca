"""Applies, ingests and trains the project in the working directory, without a cluster.

This file runs in the installation that is measured, which may be of another release:

OTHER/bin/python -P train_project.py OUT

It writes ``run.json``, and the rows of each split with their features, into the folder OUT.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq

import tondo
from tondo.features import TondoError
from tondo.training import load_training_set


def train_project(out: Path) -> None:
    """Trains the project's only model, and saves what is needed to score it."""
    store: Any = tondo.open()
    changes = store.apply(".")["changes"]
    for path in sorted(Path("data").iterdir()):
        store.ingest(path.name.partition(".")[0], str(path))
    (family,) = (change["name"] for change in changes if change["kind"] == "ModelFamily")
    run = store.train(family, local=True)
    folder = Path(store.training_set(run["data"]["training_set"])["data"]).parent
    training_set = load_training_set(folder)
    for part in ("train", "validate", "test"):
        pq.write_table(training_set.table(part), out / f"{part}.parquet")
    result = {
        "message": run["message"],
        "metrics": run["metrics"],
        "promotable": run["result"]["promotable"],
        "retraining_held": _retraining_problem(store, family, run["result"]),
        "time_column": training_set.time_column,
        "spine_columns": pq.read_schema(training_set.spine).names,
        "plan": training_set.plan,
    }
    (out / "run.json").write_text(json.dumps(result, indent=1))


def _retraining_problem(store: Any, family: str, result: Any) -> str:
    """Returns why a version may not replace one from older rows or another seed, or ""."""
    used, earlier = result["parameters"], {"seed": 1}
    if "test_until" in used:
        earlier = {"test_until": (used["validate_until"] + used["test_until"]) // 2}
    try:
        champion = store.train(family, local=True, promote=True, **earlier)
    except TondoError:  # there were too few rows then
        return ""
    try:
        if result["promotable"] and champion["promoted"]:
            store.promote(f"{family}:{result['version']}")
    except TondoError as error:
        return error.what
    return ""


if __name__ == "__main__":
    train_project(Path(sys.argv[1]))
