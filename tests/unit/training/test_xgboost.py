"""The same job gives the same model, interrupted or not."""

from __future__ import annotations

import threading
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace
from multiprocessing import get_context
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
import xgboost

from tests.support.training.killed_search import made_job
from tondo.features.errors import DamagedData
from tondo.training import dataset
from tondo.training.dataset import Split, write_split
from tondo.training.errors import TrainingError
from tondo.training.progress import Progress, ignore_progress
from tondo.training.trainers import loading
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.resumable import (
    Checkpoint,
    read_checkpoint,
    should_stop,
    write_checkpoint,
)
from tondo.training.trainers.xgboost import LocalTrainer


@pytest.fixture(scope="module")
def job(tmp_path_factory: pytest.TempPathFactory) -> TrainingJob:
    parameters = {"max_depth": 3, "subsample": 0.7, "colsample_bytree": 0.8}
    made = made_job(tmp_path_factory.mktemp("job"))
    return replace(made, parameters=parameters, report_every=10)


def test_the_same_job_gives_the_same_bytes(job: TrainingJob) -> None:
    """Training twice gives one model, sampling of rows and columns included."""
    first, second = (LocalTrainer().fit(job, ignore_progress).model for _ in range(2))
    assert first == second
    assert LocalTrainer().fit(replace(job, seed=4), ignore_progress).model != first


def trained(job: TrainingJob, start: Checkpoint, *others: Any) -> Checkpoint:
    trainer = LocalTrainer()
    return trainer.train(trainer.load_rows(job), job, start, *(others or [lambda _: None]))


@pytest.mark.sampled
@pytest.mark.filterwarnings("ignore:.*`booster=dart` is deprecated")
@pytest.mark.parametrize(
    "parameters",
    [
        {"max_depth": 3, "subsample": 0.7, "colsample_bytree": 0.8},
        {"booster": "dart", "rate_drop": 0.3},
        {"max_depth": 8, "grow_policy": "lossguide", "max_leaves": 20, "max_bin": 64},
        {"objective": "reg:absoluteerror"},
        {"tree_method": "approx"},
        {"tree_method": "exact", "scale_pos_weight": 2.0},
    ],
    ids=lambda parameters: ",".join(parameters),
)
def test_a_resumed_training_gives_the_same_bytes(
    job: TrainingJob,
    tmp_path: Path,
    parameters: dict[str, object],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Stopped after any checkpoint and resumed elsewhere from its file, the model is the same.

    So it is where the rows are too many for the memory.
    """
    job = replace(job, parameters=parameters)
    saved: list[Checkpoint] = []
    whole = trained(job, Checkpoint(), saved.append)
    assert [checkpoint.rounds for checkpoint in saved] == [10, 20, 30]
    for checkpoint in saved[:2]:
        write_checkpoint(tmp_path, checkpoint)
        assert trained(job, read_checkpoint(tmp_path)) == whole
    monkeypatch.setattr(loading, "PART_VALUES", 1_000)
    assert trained(replace(job, memory=1_000), read_checkpoint(tmp_path)) == whole


def most_memory(job: TrainingJob) -> int:
    """How many bytes a training needs beyond those of a small one. Call it in a new process."""

    def used() -> int:
        status = Path("/proc/self/status").read_text()
        return int(status.partition("RssAnon:")[2].split()[0]) * 1_024

    loading.PART_VALUES = dataset.PART_VALUES = 1 << 19
    LocalTrainer().fit(replace(job, train=job.validate), ignore_progress)
    before, peak, is_over = used(), 0, threading.Event()

    def watch() -> None:
        nonlocal peak
        while not is_over.wait(0.002):
            peak = max(peak, used())

    watcher = threading.Thread(target=watch)
    watcher.start()
    LocalTrainer().fit(job, ignore_progress)
    is_over.set()
    watcher.join()
    return peak - before


@pytest.mark.release
def test_a_training_takes_less_than_a_quarter_of_its_rows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A worker whose memory is too small for them reads them from its disk; else it loads all."""
    monkeypatch.setattr(dataset, "PART_VALUES", 1 << 19)
    monkeypatch.setenv("ARROW_DEFAULT_MEMORY_POOL", "system")  # others keep what they need no more
    matrix = np.random.default_rng(0).integers(0, 50, (500_000, 128)).astype(np.float32)
    rows = Split(pa.table({}), matrix, (matrix[:, 0] > matrix[:, 1]).astype(np.float64))
    few = Split(rows.table, matrix[:2_000], rows.label[:2_000])
    train, validate = (
        write_split(tmp_path / name, part) for name, part in (("train", rows), ("few", few))
    )
    job = TrainingJob("large", train, validate, {"max_bin": 16}, 2, 0, 2, 0, "auc")
    quarter = matrix.nbytes // 4
    peaks = []
    for memory in (quarter, 0):
        with ProcessPoolExecutor(1, get_context("spawn")) as pool:
            peaks.append(pool.submit(most_memory, replace(job, memory=memory)).result())
    assert peaks[0] < quarter < matrix.nbytes < peaks[1]


def test_a_training_goes_on_from_an_urgent_checkpoint(job: TrainingJob) -> None:
    """Within a block of rounds; the model is the same unless rows or columns are sampled."""
    job = replace(job, parameters={"max_depth": 3})
    saved: list[Checkpoint] = []
    whole = trained(job, Checkpoint(), saved.append, (17).__eq__)
    (urgent,) = (one for one in saved if one.rounds == 17)
    assert trained(job, urgent) == whole == trained(job, Checkpoint())


def test_a_damaged_checkpoint_is_never_parsed(job: TrainingJob, tmp_path: Path) -> None:
    """A flipped byte or half a file is an error, not a crash of the library."""
    write_checkpoint(tmp_path, Checkpoint(b"model", 3, {"auc": (0.5,)}))
    (tmp_path / "model.ubj").write_bytes(b"mode")
    with pytest.raises(DamagedData):
        read_checkpoint(tmp_path)
    (tmp_path / "state.json").write_bytes(b"{")
    with pytest.raises(DamagedData):
        read_checkpoint(tmp_path)


def test_early_stopping_cuts_to_the_best_round(job: TrainingJob) -> None:
    """The model holds the trees up to its best validation round and no more."""
    greedy = replace(job, rounds=200, early_stopping=5, parameters={"max_depth": 8, "eta": 1.0})
    fitted = LocalTrainer().fit(greedy, ignore_progress)
    auc = fitted.curve["auc"]
    assert len(auc) < 200
    assert fitted.best_round == int(np.argmax(auc))
    booster = xgboost.Booster(model_file=bytearray(fitted.model))
    assert booster.num_boosted_rounds() == fitted.best_round + 1


def test_a_loss_is_better_when_it_is_smaller(job: TrainingJob) -> None:
    """Early stopping looks for the least loss and the greatest AUC."""
    curve = {"logloss": (0.6, 0.5, 0.55, 0.56), "auc": (0.6, 0.5, 0.55, 0.56)}
    checkpoint = Checkpoint(b"x", 4, curve)
    patient = replace(job, early_stopping=3)
    assert should_stop(checkpoint, patient)
    assert not should_stop(checkpoint, replace(patient, metric="logloss"))


def test_every_stretch_is_reported(job: TrainingJob) -> None:
    """Progress comes every ``report_every`` rounds with the newest numbers."""
    seen: list[Progress] = []
    LocalTrainer().fit(job, seen.append)
    assert [p.done for p in seen] == [10, 20, 30]
    assert set(seen[0].numbers) == {"logloss", "auc"}


def test_wrong_parameters_are_explained(job: TrainingJob) -> None:
    """What XGBoost refuses, and a metric it does not measure, are clear errors."""
    for parameters, what in (
        ({"eta": "fast"}, "failed: Some trailing characters"),
        ({"objective": "nope"}, "failed: Unknown objective function: `nope`"),
        ({"max_dept": 3}, 'does not use parameter "max_dept"'),
    ):
        with pytest.raises(TrainingError, match=what):
            LocalTrainer().fit(replace(job, parameters=parameters), ignore_progress)
    with pytest.raises(TrainingError):
        LocalTrainer().fit(replace(job, metric="beauty"), ignore_progress)
