"""Runs one trial, in this process or in a worker."""

from __future__ import annotations

import math
import re
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.errors import FeatureError, TondoError
from tondo.features.system.files import atomic_write, unique_temp_path
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import read_rows
from tondo.training.definition.metrics import AnyMetric
from tondo.training.errors import TrainingError
from tondo.training.package.runtimes import open_runtime, temporary_model
from tondo.training.progress import Progress, ProgressReporter
from tondo.training.scoring.scores import in_batch_item_ranks
from tondo.training.trainers.port import FittedModel, Trainer, TrainingJob
from tondo.training.trainers.validation import ValidationRows
from tondo.training.tuning.rungs import Curve, StepCurve
from tondo.training.tuning.space import JOB_SETTINGS
from tondo.training.tuning.step_trials import StepsJob, run_steps
from tondo.training.tuning.trial import DONE, FAILED, Trial, rows_outside_fold

Job = TrainingJob | StepsJob
"""What a trial runs: the built-in train step's job, or else the model's steps."""


class TrialStopped(BaseException):
    """Raised from a progress callback to stop a trial. A step's ``except Exception`` misses it."""


@dataclass(frozen=True, slots=True)
class SearchTask:
    """The configuration shared by all trials of a search.

    Trials are scored by ``metric``, which may differ from the job's early stopping metric.
    ``folds`` is the folder for copies of the data files with one fold removed.
    """

    job: Job
    trainer: Trainer
    metric: AnyMetric
    folds: Path


def job_settings(job: Job) -> CanvasModel | TrainingJob:
    """Returns what has a job's parameters, rounds and seed."""
    return job.model if isinstance(job, StepsJob) else job


def run_trial(task: SearchTask, trial: Trial, report: Callable[[Trial], None]) -> Trial:
    """Runs a trial and returns it with its validation metric or failure reason.

    ``report`` receives each intermediate result and can stop the trial by raising an exception.
    """
    job, start_time = task.job, time.perf_counter()
    curve = StepCurve(job.model) if isinstance(job, StepsJob) else Curve(job.metric)

    def snapshot_trial(**outcome: Any) -> Trial:
        seconds = round(time.perf_counter() - start_time, 3)
        return replace(trial, seen=tuple(curve.points), seconds=seconds, **outcome)

    def on_progress(progress: Progress) -> None:
        curve.add(progress)
        report(snapshot_trial(rounds=progress.done, reason=curve.reason))

    try:
        if isinstance(job, StepsJob):
            value, rounds = run_steps(job, trial, task.trainer, on_progress)
        else:
            value, rounds = _run_job(task, job, trial, on_progress)
        if value is None or not math.isfinite(value):
            raise TrainingError(f"{task.metric} cannot be measured on the validation rows")
        return snapshot_trial(state=DONE, value=float(value), rounds=rounds)
    except Exception as error:
        if isinstance(error, TondoError) and not isinstance(error, FeatureError | TrainingError):
            raise  # not a trial failure: the run was canceled
        reason = error.what if isinstance(error, TondoError) else f"{type(error).__name__}: {error}"
        # Trainers begin with the job's name, which would tell the same reasons apart.
        name = job.model.family if isinstance(job, StepsJob) else job.name
        return snapshot_trial(state=FAILED, reason=re.sub(rf"^{re.escape(name)}\S*: ", "", reason))


def _run_job(
    task: SearchTask, job: TrainingJob, trial: Trial, report: ProgressReporter
) -> tuple[float | None, int]:
    job = override_parameters(job, trial.parameters)
    if trial.fold:
        train_path, validation_path = (
            _drop_fold(file, task.folds, trial.fold) for file in (job.train, job.validate)
        )
        job = replace(job, train=train_path, validate=validation_path)
    fitted_model = task.trainer.fit(job, report)
    return _validation_metric(fitted_model, job, task.metric), fitted_model.best_round + 1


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
        mask = rows_outside_fold(table.num_rows, fold)
        with atomic_write(fold_path, unique_temp_path(fold_path)) as temp_path:
            pq.write_table(table.filter(pa.array(mask)), temp_path, compression="lz4")
    return fold_path


def _validation_metric(
    fitted_model: FittedModel, job: TrainingJob, metric: AnyMetric
) -> float | None:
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
    return ValidationRows(job, rows).measure(job, metric, scores)
