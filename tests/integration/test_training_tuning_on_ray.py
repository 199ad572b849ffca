"""Trials give the same values, wherever they run."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from ray.tune import PlacementGroupFactory

from tests.support.training.killed_search import made_job
from tests.support.training.tuning import assert_can_be_trained_again
from tondo.features.system.clock import SystemClock
from tondo.features.system.compute_time import total_worker_time
from tondo.training.progress import ignore_progress
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.xgboost import LocalTrainer
from tondo.training.tuning.on_ray import Ports, Workers, search
from tondo.training.tuning.search import SearchPlan
from tondo.training.tuning.space import read_space
from tondo.training.tuning.trial import Trials

pytestmark = [pytest.mark.usefixtures("ray_session"), pytest.mark.thorough]


def searched(job: TrainingJob, folder: Path, workers: Workers | None, **plan: Any) -> Trials:
    """A search of which some trials fail."""
    space, _ = read_space({"max_depth": "1..4", "grow_policy": "depthwise,sideways"})
    ports = Ports(LocalTrainer(), SystemClock(), ignore_progress, lambda seconds: workers)
    return search(SearchPlan(space, job.metric, **plan), job, folder, ports)


def states_of(trials: Trials) -> list[str]:
    """What must not depend on where the trials ran, nor on which ended first."""
    return sorted(str((t.parameters, t.state, t.value)) for t in trials.values() if not t.fold)


def test_trials_on_a_cluster_are_those_of_one_process(tmp_path: Path) -> None:
    """Several at a time, on nodes with disks of their own, and some that fail."""
    job, before = made_job(tmp_path), total_worker_time()
    workers = Workers(PlacementGroupFactory([{"CPU": 1}]), str(tmp_path / "exchange"))
    spread = searched(job, tmp_path / "spread", workers, trials=6, method="random")
    assert total_worker_time().cpu > before.cpu
    alone = searched(job, tmp_path / "alone", None, trials=6, method="random")
    assert states_of(spread) == states_of(alone)
    assert {trial.state for trial in spread.values()} == {"done", "failed"}


def test_a_population_goes_on_after_a_crash(tmp_path: Path) -> None:
    """What had ended is not trained again, and the best schedule gives the best model."""
    job, folder = made_job(tmp_path), tmp_path / "search"
    trials = searched(job, folder, None, trials=20, method="pbt")
    assert any("schedule" in trial.parameters for trial in trials.values())
    assert_can_be_trained_again(job, trials, tmp_path)

    models, journal = sorted((folder / "models").iterdir()), folder / "trials.jsonl"
    lines = journal.read_bytes().splitlines(keepends=True)
    journal.write_bytes(b"".join(lines[:8]) + lines[8][:20])
    assert states_of(searched(job, folder, None, trials=20, method="pbt")) == states_of(trials)
    assert sorted((folder / "models").iterdir()) == models
