"""Training on Ray Train is training, wherever it runs and whatever dies meanwhile."""

from __future__ import annotations

import itertools
import os
import random
import signal
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import ray

from tests.support.app.installation import wait_until
from tests.support.training.killed_search import made_job
from tests.support.training.killed_training import KilledTraining, attempts_of
from tondo.features.system.compute_time import total_worker_time
from tondo.features.system.ray_internals.callbacks import create_trainer_class
from tondo.features.system.ray_internals.cluster import is_draining
from tondo.training.errors import TrainingError
from tondo.training.on_ray import RayTrainer
from tondo.training.on_ray.checkpoint_index import INDEX_FILE
from tondo.training.on_ray.trainer import _ray_trainer_class
from tondo.training.on_ray.worker_store import RayWorkerStore
from tondo.training.progress import ignore_progress
from tondo.training.trainers.lightgbm import LightGBMTrainer
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.xgboost import LocalTrainer

pytestmark = pytest.mark.usefixtures("ray_session")


@pytest.fixture(scope="module")
def job(tmp_path_factory: pytest.TempPathFactory) -> TrainingJob:
    made = made_job(tmp_path_factory.mktemp("job"))
    return replace(made, parameters={"max_depth": 3, "subsample": 0.7})


@pytest.mark.thorough
@pytest.mark.parametrize(
    "kills", [3, pytest.param(20, marks=[pytest.mark.release, pytest.mark.timeout(1_500)])]
)
def test_kills_change_nothing_but_the_time(job: TrainingJob, tmp_path: Path, kills: int) -> None:
    """After kill -9 of any of its processes a training goes on, and ends in the same bytes.

    It repeats at most the rounds since the last checkpoint but one: the last may be on its way.
    """
    long = replace(job, rounds=kills * 50, report_every=3)
    training = KilledTraining(long, tmp_path, ray.get_runtime_context().gcs_address)
    driver, chance, killed_at = training.start(), random.Random(kills), [0]
    for victim in itertools.islice(itertools.cycle(["worker", "controller", "driver"]), kills):
        wanted = killed_at[-1] + chance.randrange(3, 12)
        attempt = len(killed_at)
        wait_until(lambda a=attempt, w=wanted: training.goes_on(a, w), 120, "it goes on")
        killed_at.append(training.rounds())
        if victim == "driver":
            driver.kill()
            driver.wait()
            driver = training.start()
        else:
            training.kill(victim)
    assert driver.wait(240) == 0
    assert (tmp_path / "model").read_bytes() == LocalTrainer().fit(long, ignore_progress).model
    began = [rounds for _, rounds in attempts_of(tmp_path / long.name)]
    assert len(began) == kills + 1
    assert all(again >= last - 6 for again, last in zip(began, killed_at, strict=True))


@pytest.mark.newest_ray
@pytest.mark.thorough
def test_a_run_resumes_although_its_list_of_checkpoints_is_empty(
    job: TrainingJob, tmp_path: Path
) -> None:
    """A controller that is killed while it writes the list leaves it so."""
    short, long = (replace(job, rounds=rounds, report_every=3) for rounds in (9, 15))
    RayTrainer(tmp_path).fit(short, ignore_progress)
    os.truncate(tmp_path / job.name / INDEX_FILE, 0)
    assert (
        RayTrainer(tmp_path).fit(long, ignore_progress).model
        == LocalTrainer().fit(long, ignore_progress).model
    )
    assert [rounds for _, rounds in attempts_of(tmp_path / job.name)] == [0, 9]


@pytest.mark.newest_ray
@pytest.mark.thorough
def test_a_notice_costs_no_round(job: TrainingJob, tmp_path: Path) -> None:
    """If a worker is told to end, all save a checkpoint, although none is due, and others go on.

    So spot nodes can be taken away at any time.
    """
    rounds = 1_000  # so that the notice comes before the last one
    long = replace(job, parameters={"max_depth": 3}, rounds=rounds, report_every=rounds)
    folder = tmp_path / long.name
    with ThreadPoolExecutor() as pool:
        training = pool.submit(RayTrainer(tmp_path, workers=2).fit, long, ignore_progress)
        wait_until(lambda: (folder / "attempts.json").exists(), 120, "it begins")
        os.kill(attempts_of(folder)[0][0], signal.SIGTERM)
        fitted = training.result(timeout=240)
    assert len(fitted.curve["auc"]) == rounds
    (_, first), (_, second) = attempts_of(folder)
    assert first == 0 < second


@pytest.mark.thorough
def test_a_worker_without_our_disk_gets_its_rows(job: TrainingJob, tmp_path: Path) -> None:
    """Through the storage, and kept on disk if its memory is too small; the model is the same."""
    fitted = RayTrainer(str(tmp_path)).fit(replace(job, memory=1_000), ignore_progress)
    assert fitted.from_disk
    assert fitted.model == LocalTrainer().fit(job, ignore_progress).model


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("alone", "parameters", "trainer"),
    [
        (LocalTrainer, {"max_depth": 3, "subsample": 0.7}, {"workers": (1, 5), "cpus": 3}),
        (
            LightGBMTrainer,
            {"learning_rate": 0.3, "bagging_fraction": 0.7, "bagging_freq": 1},
            {"workers": 2, "framework": "lightgbm"},
        ),
    ],
    ids=["xgboost", "lightgbm"],
)
def test_workers_share_the_rows(
    job: TrainingJob, tmp_path: Path, alone: Any, parameters: dict[str, Any], trainer: Any
) -> None:
    """With a part of the rows each, they do as well as one process, and their time counts.

    Eight CPUs have room for two workers with three each.
    """
    job, before = (
        replace(job, parameters=parameters, rounds=12, report_every=6),
        total_worker_time(),
    )
    shared, local = (
        RayTrainer(tmp_path, **trainer).fit(job, ignore_progress),
        alone().fit(job, ignore_progress),
    )
    assert shared.model != local.model
    assert shared.curve["auc"][-1] == pytest.approx(local.curve["auc"][-1], abs=0.03)
    assert total_worker_time().cpu > before.cpu


@pytest.mark.thorough
def test_a_wrong_parameter_ends_with_the_reason(job: TrainingJob, tmp_path: Path) -> None:
    """The error says what is wrong, as without Ray, and is not tried again and again."""
    with pytest.raises(TrainingError, match="max_depth") as caught:
        RayTrainer(tmp_path).fit(replace(job, parameters={"max_depth": -1}), ignore_progress)
    assert "parameters" in caught.value.hint
    assert len(attempts_of(tmp_path / job.name)) == 1


@pytest.mark.newest_ray
def test_a_run_has_no_helper_that_watches_another_cluster() -> None:
    """It would take the run for a dead one, and its processes are not needed."""
    callbacks = create_trainer_class(_ray_trainer_class(1, ""), print)(
        lambda: None
    )._create_default_callbacks()
    names = {type(callback).__name__ for callback in callbacks}
    assert names >= {"BackendSetupCallback"}
    assert names.isdisjoint({"PlacementGroupCleanerCallback", "DatasetsCallback"})


@pytest.mark.newest_ray
def test_processes_on_other_nodes_find_notes() -> None:
    """Where they share no disk, through Ray, which also tells them that their node drains."""
    notes = RayWorkerStore("run")
    notes.write("progress", [3])
    assert (notes.names(), notes.read("progress")) == (["progress"], [3])
    assert RayWorkerStore("other").names() == []
    notes.remove("progress")
    assert notes.read("progress") is None
    assert not is_draining(ray.get_runtime_context().get_node_id())
