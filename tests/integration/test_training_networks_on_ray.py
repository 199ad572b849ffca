"""Networks trained by several workers on Ray equal local ones."""

from __future__ import annotations

import os
import signal
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.training.killed_training import attempts_of
from tests.support.training.learnable_flights import flights_model, flights_plan, write_flights
from tests.support.training.own_networks import job_of, trips_frame, trips_model
from tondo.training.dataset import TrainingFrame, make_dataset, write_split
from tondo.training.on_ray import RayTrainer
from tondo.training.package.columns import category_sizes
from tondo.training.progress import Progress, ignore_progress
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.torch import TorchTrainer

pytestmark = [pytest.mark.usefixtures("ray_session"), pytest.mark.thorough]


@pytest.fixture(scope="module")
def job(tmp_path_factory: pytest.TempPathFactory) -> TrainingJob:
    """A small network with an embedding."""
    folder = tmp_path_factory.mktemp("job")
    frame = TrainingFrame(flights_plan(), (write_flights(folder / "f", 3_000),), {})
    dataset = make_dataset(flights_model(3_000, framework="torch", parameters={}), frame)
    return TrainingJob(
        name="flights.network",
        train=write_split(folder / "train", dataset.train),
        validate=write_split(folder / "validate", dataset.validate),
        parameters={"hidden": [16], "batch_size": 100},
        rounds=30,
        early_stopping=0,
        report_every=3,
        seed=3,
        metric="logloss",
        categories=category_sizes(dataset.columns),
    )


def test_workers_share_every_batch(job: TrainingJob, tmp_path: Path) -> None:
    """Two workers take the steps of one, but for the rounding."""
    short = replace(job, rounds=3)
    fitted = RayTrainer(tmp_path, workers=2, framework="torch").fit(short, ignore_progress)
    alone = TorchTrainer().fit(short, ignore_progress)
    # Each worker draws by itself which rows forget their category.
    assert fitted.curve["logloss"] == pytest.approx(alone.curve["logloss"], abs=0.005)


def own_job(folder: Path, **parameters: object) -> TrainingJob:
    """The workers cannot share its batches equally."""
    model = trips_model(parameters={"batch_size": 49, "learning_rate": 0.01, **parameters})
    return replace(job_of(folder, trips_frame(folder), model)[0], early_stopping=0)


@pytest.mark.parametrize("strategy", ["ddp", "fsdp"])
def test_a_killed_worker_changes_no_weight(tmp_path: Path, strategy: str) -> None:
    """With dropout and BatchNorm, whose state differs between the workers."""
    job = replace(own_job(tmp_path, dropout=0.2, strategy=strategy), rounds=12)
    whole = RayTrainer(tmp_path / "whole", workers=2, framework="torch").fit(job, ignore_progress)
    killed: list[int] = []

    def kill_once(progress: Progress) -> None:
        # A worker can be one checkpoint ahead of those that the controller has collected.
        if progress.done >= 3 and not killed:
            killed.append(attempts_of(tmp_path / "killed" / job.name)[0][0])
            os.kill(killed[0], signal.SIGKILL)

    resumed = RayTrainer(tmp_path / "killed", workers=2, framework="torch").fit(job, kill_once)
    assert attempts_of(tmp_path / "killed" / job.name)[1][1] >= 2
    assert resumed.curve == whole.curve
    assert resumed.model == whole.model
    assert min(whole.curve["rmse"]) < 6
