"""Trials give the same values, wherever they run."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest
import ray
from ray.tune import PlacementGroupFactory

from tests.support.training.killed_search import made_job
from tests.support.training.learnable_flights import flights_plan, write_flights
from tests.support.training.tuning import assert_can_be_trained_again
from tondo.app.models.runs.service.run_sharing import share_project
from tondo.app.models.runs.service.tuning import share_steps
from tondo.app.projects.apply import load_model
from tondo.features.system.clock import SystemClock
from tondo.features.system.compute_time import total_worker_time
from tondo.training.artifacts import LocalArtifacts
from tondo.training.dataset import TrainingFrame
from tondo.training.gallery import MemoryGallery
from tondo.training.progress import ignore_progress
from tondo.training.provenance import CodeState
from tondo.training.run import RunPorts, execute_here
from tondo.training.run_inputs import RunInputs
from tondo.training.trainers.local import local_trainer
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.xgboost import LocalTrainer
from tondo.training.tuning.choosing import select_hyperparameters
from tondo.training.tuning.on_ray import Ports, Workers, search
from tondo.training.tuning.search import SearchPlan
from tondo.training.tuning.space import read_space
from tondo.training.tuning.trial import Trials, read_trials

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


OWN_STEP = """
from dataclasses import replace

from tondo.training import steps

def train(context, dataset):
    rate = context.model.parameters["rate"]
    for epoch in range(4):
        context.log(epoch, logloss=1 - rate)
    model = replace(context.model, parameters={"eta": rate})
    return steps.train(replace(context, model=model), dataset)

MODEL = flights_model(train=train, rounds=4, report_every=2)
"""
OWN_NETWORK = """
import torch

class Net(torch.nn.Module):
    def __init__(self, inputs, rate=1.0):
        super().__init__()
        self.rate, self.layer = rate, torch.nn.Linear(1, 1)

    def forward(self, inputs):
        signal = inputs["carrier_delay__mean_3h"]
        return self.rate * signal + 0 * self.layer(signal[:, None])[:, 0]

MODEL = flights_model(module=Net, parameters={}, rounds=4, report_every=1, metric="logloss")
"""


@pytest.mark.parametrize(
    ("code", "method"),
    [(OWN_STEP, "random"), (OWN_NETWORK, "random"), (OWN_STEP, "pbt")],
    ids=["step", "module", "population"],
)
def test_a_project_s_code_is_tuned_on_nodes_with_their_own_disks(
    tmp_path: Path, code: str, method: str
) -> None:
    """A higher rate gives a lower loss, and one trial's rate is far below the others."""
    (file := tmp_path / "project" / "models" / "own" / "model.py").parent.mkdir(parents=True)
    (tmp_path / "project" / "project.yaml").touch()
    file.write_text(f"from tests.support.training.learnable_flights import flights_model\n{code}")
    model, clock = load_model(file), SystemClock()
    frame = TrainingFrame(flights_plan(), (write_flights(tmp_path / "rows.parquet"),), {})
    inputs = RunInputs("run", {"late": frame}, tmp_path / "run", CodeState("c" * 64))
    # All CPUs, so that the trials run in order, in one process.
    workers = Workers(
        PlacementGroupFactory([{"CPU": ray.cluster_resources()["CPU"]}]), str(tmp_path / "exchange")
    )
    share = partial(share_steps, partial(share_project, model_file=file, home=tmp_path / "home"))
    ports = Ports(local_trainer(model.framework), clock, ignore_progress, lambda _: workers, share)
    run_ports = RunPorts(MemoryGallery(clock), LocalArtifacts(tmp_path), ports.trainer, clock)
    is_halving = method == "random"
    plan = SearchPlan(read_space({"rate": "0.01..0.5"})[0], model.metric, 4, method, is_halving)
    best = select_hyperparameters(model, inputs, plan, ports, run_ports, execute_here)
    trials = read_trials(inputs.folder)["trials"]
    assert {trial["state"] for trial in trials} == {"done", *["stopped"] * is_halving}
    assert best.parameters["rate"] == trials[0]["parameters"]["rate"]
    if is_halving:
        stopped = [trial["parameters"]["rate"] for trial in trials if trial["state"] == "stopped"]
        assert stopped == [min(trial["parameters"]["rate"] for trial in trials)]
        assert trials[0]["noise"]
