"""Runs one trial, in this process or in a worker."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.errors import FeatureError, TondoError
from tondo.features.system.files import atomic_write, unique_temp_path
from tondo.features.values.number_text import format_score
from tondo.training.dataset import read_rows
from tondo.training.definition.metrics import AnyMetric, is_higher_better
from tondo.training.errors import TrainingError
from tondo.training.package.runtimes import open_runtime, temporary_model
from tondo.training.progress import Progress
from tondo.training.scoring.scores import in_batch_item_ranks
from tondo.training.trainers.port import FittedModel, Trainer, TrainingJob
from tondo.training.trainers.validation import ValidationRows
from tondo.training.tuning.space import JOB_SETTINGS
from tondo.training.tuning.trial import DONE, FAILED, FOLD_COUNT, Trial


@dataclass(frozen=True, slots=True)
class SearchTask:
    """The configuration shared by all trials of a search.

    Trials are scored by ``metric``, which may differ from the job's early stopping metric.
    ``folds`` is the folder for copies of the data files with one fold removed.
    """

    job: TrainingJob
    trainer: Trainer
    metric: AnyMetric
    folds: Path


def run_trial(task: SearchTask, trial: Trial, report: Callable[[Trial], None]) -> Trial:
    """Runs a trial and returns it with its validation metric or failure reason.

    ``report`` receives each intermediate result and can stop the trial by raising an exception.
    """
    job, start_time = override_parameters(task.job, trial.parameters), time.perf_counter()
    metric, pick_best = str(job.metric), max if is_higher_better(job.metric) else min
    history: list[tuple[int, float]] = []

    def snapshot_trial(**outcome: Any) -> Trial:
        seconds = round(time.perf_counter() - start_time, 3)
        return replace(trial, seen=tuple(history), seconds=seconds, **outcome)

    def on_progress(progress: Progress) -> None:
        if metric in progress.numbers:
            history.append(
                (progress.done, pick_best([progress.numbers[metric], *(v for _, v in history)]))
            )
            score = format_score(history[-1][1])
            reason = (
                f"{metric} {score} after {progress.done} rounds was too far behind other trials"
            )
            report(snapshot_trial(rounds=progress.done, reason=reason))

    try:
        if trial.fold:
            files = (job.train, job.validate)
            train_path, validation_path = (
                _drop_fold(file, task.folds, trial.fold) for file in files
            )
            job = replace(job, train=train_path, validate=validation_path)
        fitted_model = task.trainer.fit(job, on_progress)
        value = _validation_metric(fitted_model, job, task.metric)
        return snapshot_trial(state=DONE, value=value, rounds=fitted_model.best_round + 1)
    except Exception as error:
        if isinstance(error, TondoError) and not isinstance(error, FeatureError | TrainingError):
            raise  # not a trial failure: the run was canceled
        reason = error.what if isinstance(error, TondoError) else f"{type(error).__name__}: {error}"
        return snapshot_trial(state=FAILED, reason=reason.removeprefix(f"{job.name}: "))


def override_parameters(job: TrainingJob, parameters: Mapping[str, Any]) -> TrainingJob:
    """Returns the job with overridden parameters, which may include its rounds and seed."""
    settings = {name: value for name, value in parameters.items() if name in JOB_SETTINGS}
    overrides = {name: value for name, value in parameters.items() if name not in JOB_SETTINGS}
    return replace(job, parameters={**job.parameters, **overrides}, **settings)


def _drop_fold(path: Path, folder: Path, fold: int) -> Path:
    """Returns a copy of a data file with one fold removed, writing it on first use."""
    fold_path = folder / f"{path.stem}-{fold}.parquet"
    if not fold_path.exists():
        folder.mkdir(parents=True, exist_ok=True)
        table = pq.read_table(path)
        mask = np.arange(table.num_rows) % FOLD_COUNT != fold - 1
        with atomic_write(fold_path, unique_temp_path(fold_path)) as temp_path:
            pq.write_table(table.filter(pa.array(mask)), temp_path, compression="lz4")
    return fold_path


def _validation_metric(fitted_model: FittedModel, job: TrainingJob, metric: AnyMetric) -> float:
    """Computes the validation metric. Raises TrainingError if it is undefined."""
    rows = read_rows(job.validate)
    scores, is_retrieval = fitted_model.expected, job.answer.kind == "retrieval"
    if scores is None or is_retrieval:
        with temporary_model(fitted_model.framework, fitted_model.model) as file:
            runtime: Any = open_runtime(fitted_model.framework, file.parent)
        if is_retrieval:
            query, item = runtime.vectors(rows.matrix)
            scores = in_batch_item_ranks(query, item, rows.label)
        else:
            scores = runtime.predict(rows.matrix)
    value = ValidationRows(job, rows).measure(job, metric, scores)
    if value is None or not math.isfinite(value):
        raise TrainingError(f"{metric} cannot be measured on the validation rows")
    return float(value)
