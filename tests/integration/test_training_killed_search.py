"""A search that is killed again and again ends as one that was left alone."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import Any

import orjson
import pytest

from tests.conftest import ROOT
from tests.support.training.killed_search import TRIALS
from tondo.training.tuning.on_ray import MEASURED
from tondo.training.tuning.trial import FOLD_COUNT


@pytest.mark.parametrize(
    "kills",
    [pytest.param(3, marks=pytest.mark.thorough), pytest.param(20, marks=pytest.mark.release)],
)
def test_every_trial_counts_once_after_kills(tmp_path: Path, kills: int) -> None:
    """kill -9 at random moments loses no trial, repeats none, and changes none."""
    told = subprocess.run(
        [sys.executable, "-m", "tests.support.training.killed_search", str(tmp_path), str(kills)],
        cwd=ROOT,
        timeout=280, env=os.environ | {"PYTHONPATH": str(ROOT)}, capture_output=True, text=True,
    )  # fmt: skip
    assert told.returncode == 0, told.stderr[-3_000:]
    assert int(told.stdout) == kills
    killed, undisturbed = (_ended(tmp_path / name) for name in ("killed", "undisturbed"))
    assert Counter(trial["number"] for trial in killed if not trial["fold"]) == Counter(
        range(TRIALS)
    )
    assert len(killed) == TRIALS + FOLD_COUNT * MEASURED
    assert killed == undisturbed


def _ended(folder: Path) -> list[dict[str, Any]]:
    """The trials that the journal says have ended, without their duration."""
    lines = (folder / "trials.jsonl").read_bytes().splitlines()[1:]
    trials = [orjson.loads(line) for line in lines]
    ended = [trial for trial in trials if trial["state"] != "running"]
    return sorted(
        ({**trial, "seconds": 0, "elapsed": 0} for trial in ended),
        key=lambda trial: (trial["fold"], trial["number"]),
    )
