"""Every framework keeps the same promises, for every kind of answer that it offers."""

from __future__ import annotations

import itertools
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from tondo.training import dataset
from tondo.training.dataset import Split, read_rows, write_split
from tondo.training.definition.kinds import OUTPUT_KINDS
from tondo.training.definition.metrics import is_higher_better
from tondo.training.package.answer import Answer
from tondo.training.package.runtimes import FILES, open_runtime
from tondo.training.progress import ignore_progress
from tondo.training.scoring.metrics import Outcomes, measure
from tondo.training.trainers import loading
from tondo.training.trainers.lightgbm import LightGBMTrainer
from tondo.training.trainers.port import FittedModel, TrainingJob
from tondo.training.trainers.resumable import Checkpoint, ResumableTrainer
from tondo.training.trainers.torch import TorchTrainer
from tondo.training.trainers.xgboost import LocalTrainer

ROWS, CITIES = 400, 3
TRAINERS: dict[str, tuple[ResumableTrainer, dict[str, Any]]] = {
    "lightgbm": (LightGBMTrainer(), {"min_data_in_leaf": 5, "learning_rate": 0.3}),
    "torch": (TorchTrainer(), {"batch_size": 32, "learning_rate": 0.01}),
    "xgboost": (LocalTrainer(), {}),
}
"""The trainers, with what they need to learn so few rows in so few rounds."""
SAMPLED = {
    "lightgbm": {"bagging_fraction": 0.6, "bagging_freq": 1, "feature_fraction": 0.7},
    "torch": {"hidden": [8]},
    "xgboost": {"subsample": 0.6, "colsample_bytree": 0.7},
}
NOT_OFFERED = {("lightgbm", "quantiles"), ("lightgbm", "values")}
ANSWERS = {
    "probability": Answer(),
    "classes": Answer("classes", ("few", "some", "many")),
    "value": Answer("value"),
    "values": Answer("values", ("up", "down")),
    "quantiles": Answer("quantiles", ("0.1", "0.9")),
    "ranking": Answer("ranking"),
}


def split_of(kind: str, seed: int) -> Split:
    """Rows whose label depends on a number, which is sometimes missing, and on a city."""
    random = np.random.default_rng(seed)
    number, city = random.normal(size=ROWS), random.integers(0, CITIES, ROWS)
    truth = number + 2.0 * (city == 1)
    matrix = np.column_stack([number, random.normal(size=ROWS), city]).astype(np.float32)
    matrix[random.random(ROWS) < 0.1, 0] = np.nan
    matrix[random.random(ROWS) < 0.1, 2] = np.nan
    label = {
        "probability": truth > 0.7,
        "classes": np.digitize(truth, [0.0, 1.5]),
        "values": np.column_stack([truth, -truth]),
        "ranking": np.digitize(truth, [0.0, 1.5]),
    }.get(kind, truth)
    group = random.integers(0, 40, ROWS) if kind == "ranking" else None
    return Split(pa.table({}), matrix, label.astype(np.float64), group)


@pytest.fixture(
    scope="module",
    params=[pair for pair in itertools.product(TRAINERS, ANSWERS) if pair not in NOT_OFFERED],
    ids="-".join,
)
def offer(request: pytest.FixtureRequest) -> tuple[str, str]:
    """A framework, and a kind of answer that it offers."""
    pair: tuple[str, str] = request.param
    return pair


@pytest.fixture(scope="module")
def job(offer: tuple[str, str], tmp_path_factory: pytest.TempPathFactory) -> TrainingJob:
    """A small job for one kind of answer."""
    framework, kind = offer
    folder, about = tmp_path_factory.mktemp(framework), OUTPUT_KINDS[kind]
    return TrainingJob(
        name=kind,
        train=write_split(folder / "train.parquet", split_of(kind, 0)),
        validate=write_split(folder / "validate.parquet", split_of(kind, 1)),
        parameters={"objective": about.objective, **TRAINERS[framework][1]},
        rounds=12,
        early_stopping=5,
        report_every=5,
        seed=0,
        metric=about.loss or about.metrics[0],
        answer=ANSWERS[kind],
        categories=(0, 0, CITIES),
    )


@pytest.fixture(scope="module")
def fitted(offer: tuple[str, str], job: TrainingJob) -> FittedModel:
    """The model that the framework makes of the job."""
    return TRAINERS[offer[0]][0].fit(job, ignore_progress)


@pytest.mark.sampled
def test_a_model_learns_and_is_served_as_trained(
    job: TrainingJob, fitted: FittedModel, tmp_path: Path
) -> None:
    """Its runtime gives every row an answer of the right shape, with the metric of training."""
    (tmp_path / FILES[fitted.framework]).write_bytes(fitted.model)
    runtime, rows = open_runtime(fitted.framework, tmp_path), read_rows(job.validate)
    scores = runtime.predict(rows.matrix)
    assert scores.shape == job.answer.shape(ROWS)
    if (fitted.framework, job.answer.kind) == ("xgboost", "ranking"):
        # XGBoost's own curve breaks ties by the order of the rows, where Tondo averages them.
        scores = -np.argsort(np.argsort(-scores, kind="stable")).astype(np.float64)
    measured = partial(measure, job.metric)
    found = measured(Outcomes(rows.label, scores, rows.group), job.answer)
    assert found == pytest.approx(fitted.curve[job.metric][fitted.best_round], abs=1e-5)
    mixed = measured(Outcomes(rows.label, np.roll(scores, 1, axis=0), rows.group), job.answer)
    assert found is not None
    assert mixed is not None
    assert found > mixed + 0.1 if is_higher_better(job.metric) else found < 0.8 * mixed


@pytest.mark.sampled
def test_the_same_job_gives_the_same_model(
    offer: tuple[str, str], job: TrainingJob, fitted: FittedModel
) -> None:
    """Nothing but the job decides about the bytes."""
    assert TRAINERS[offer[0]][0].fit(job, ignore_progress).model == fitted.model


@pytest.mark.sampled
def test_rows_that_exceed_the_memory_give_the_same_model(
    offer: tuple[str, str],
    job: TrainingJob,
    fitted: FittedModel,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """They stay on the disk, and are read piece by piece; ranked groups stay whole."""
    for module in (dataset, loading):
        monkeypatch.setattr(module, "PART_VALUES", 200)
    train, validate = (
        write_split(tmp_path / f"{seed}.parquet", split_of(offer[1], seed)) for seed in (0, 1)
    )
    large = replace(job, train=train, validate=validate, memory=1_000)
    from_disk = TRAINERS[offer[0]][0].fit(large, ignore_progress)
    assert (from_disk.from_disk, fitted.from_disk) == (True, False)
    assert from_disk.model == fitted.model


@pytest.mark.sampled
def test_a_resumed_training_gives_the_same_model(offer: tuple[str, str], job: TrainingJob) -> None:
    """From a checkpoint as without an interruption, also if each round samples rows and columns."""
    trainer = TRAINERS[offer[0]][0]
    job = replace(job, parameters={**job.parameters, **SAMPLED[offer[0]]}, early_stopping=0)
    saved: list[Checkpoint] = []
    whole = trainer.train(trainer.load_rows(job), job, Checkpoint(), saved.append)
    assert [checkpoint.rounds for checkpoint in saved] == [5, 10, 12]
    resumed = trainer.train(trainer.load_rows(job), job, saved[0], lambda _: None)
    assert trainer.finish(job, resumed, 0).model == trainer.finish(job, whole, 0).model
    assert resumed.curve == whole.curve


@pytest.mark.sampled
@pytest.mark.parametrize("cities", [2, 4, 30])
@pytest.mark.parametrize("framework", TRAINERS)
def test_a_new_category_is_scored_like_an_average_one(
    framework: str, cities: int, tmp_path: Path
) -> None:
    """Although no training row lacks its city, and some cities decide nearly everything."""
    random = np.random.default_rng(0)
    number, city = random.normal(size=4_000), random.integers(0, cities, 4_000)
    label = number + np.linspace(-3, 3, cities)[city] + random.normal(size=4_000) > 1.0
    matrix = np.column_stack([number, city]).astype(np.float32)
    halves = [Split(pa.table({}), matrix[i::2], label[i::2].astype(np.float64)) for i in (0, 1)]
    train, validate = (
        write_split(tmp_path / f"{i}.parquet", half) for i, half in enumerate(halves)
    )
    job = TrainingJob(
        name="new", train=train, validate=validate, parameters=TRAINERS[framework][1],
        rounds=30, early_stopping=5, report_every=5, seed=0, metric="logloss",
        categories=(0, cities),
    )  # fmt: skip
    fitted = TRAINERS[framework][0].fit(job, ignore_progress)
    (tmp_path / FILES[fitted.framework]).write_bytes(fitted.model)
    runtime = open_runtime(fitted.framework, tmp_path)
    new = matrix.copy()
    new[:, 1] = np.nan
    assert runtime.predict(new).mean() == pytest.approx(label.mean(), abs=0.2)
