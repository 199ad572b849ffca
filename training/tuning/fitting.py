"""Runs one trial, in this process or in a worker."""

from __future__ import annotations

import math
import tempfile
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.errors import FeatureError, TondoError
from tondo.features.system.files import atomic_write, unique_temporary
from tondo.features.values.number_text import score_text
from tondo.training.dataset import read_rows
from tondo.training.errors import TrainingError
from tondo.training.metrics import MEASURES, RISING, Outcomes
from tondo.training.package.runtimes import FILES, open_runtime
from tondo.training.progress import Progress
from tondo.training.scores import places_among
from tondo.training.trainers.port import FittedModel, Trainer, TrainingJob
from tondo.training.tuning.space import SETTINGS
from tondo.training.tuning.trial import DONE, FAILED, FOLDS, Trial


@dataclass(frozen=True, slots=True)
class Task:
    """What the trials of a search have in common.

    Their value is that of ``metric``, which need not be the one that the job watches. ``folds`` is
    a folder for copies of the job's files without a part of the rows.
    """

    job: TrainingJob
    trainer: Trainer
    metric: str
    folds: Path


def run_trial(task: Task, trial: Trial, report: Callable[[Trial], None]) -> Trial:
    """Trains once and returns the trial with its value, or with the reason why it has none.

    Reports what the trial is if it ends now, which ``report`` may bring about by an exception.
    """
    job, started = job_with(task.job, trial.parameters), time.perf_counter()
    watched, best = job.metric, max if job.metric in RISING else min
    seen: list[tuple[int, float]] = []

    def ended(**outcome: Any) -> Trial:
        seconds = round(time.perf_counter() - started, 3)
        return replace(trial, seen=tuple(seen), seconds=seconds, **outcome)

    def watch(progress: Progress) -> None:
        if watched in progress.numbers:
            seen.append((progress.done, best([progress.numbers[watched], *(v for _, v in seen)])))
            score = score_text(seen[-1][1])
            reason = f"{watched} {score} after {progress.done} rounds was too far behind"
            report(ended(rounds=progress.done, reason=reason))

    try:
        if trial.fold:
            files = (job.train, job.validate)
            train, validate = (_without(file, task.folds, trial.fold) for file in files)
            job = replace(job, train=train, validate=validate)
        fitted = task.trainer.fit(job, watch)
        value = _value(fitted, job, task.metric)
        return ended(state=DONE, value=value, rounds=fitted.best_round + 1)
    except Exception as error:
        if isinstance(error, TondoError) and not isinstance(error, FeatureError | TrainingError):
            raise  # not about this trial: someone cancelled the run
        reason = error.what if isinstance(error, TondoError) else f"{type(error).__name__}: {error}"
        return ended(state=FAILED, reason=reason.removeprefix(f"{job.name}: "))


def job_with(job: TrainingJob, parameters: Mapping[str, Any]) -> TrainingJob:
    """The job with other parameters, among which may be its rounds and its seed."""
    settings = {name: value for name, value in parameters.items() if name in SETTINGS}
    others = {name: value for name, value in parameters.items() if name not in SETTINGS}
    return replace(job, parameters={**job.parameters, **others}, **settings)


def _without(path: Path, folder: Path, fold: int) -> Path:
    """Writes a file without every fifth row, unless another trial has."""
    fewer = folder / f"{path.stem}-{fold}.parquet"
    if not fewer.exists():
        folder.mkdir(parents=True, exist_ok=True)
        table = pq.read_table(path)
        kept = np.arange(table.num_rows) % FOLDS != fold - 1
        with atomic_write(fewer, unique_temporary(fewer)) as temporary:
            pq.write_table(table.filter(pa.array(kept)), temporary, compression="lz4")
    return fewer


def _value(fitted: FittedModel, job: TrainingJob, metric: str) -> float:
    """The metric on the validation rows. Raises TrainingError if they do not determine it."""
    rows = read_rows(job.validate)
    scores, is_retrieval = fitted.expected, job.answer.kind == "retrieval"
    if scores is None or is_retrieval:
        with tempfile.TemporaryDirectory() as folder:
            (Path(folder) / FILES[fitted.framework]).write_bytes(fitted.model)
            runtime: Any = open_runtime(fitted.framework, Path(folder))
        if is_retrieval:
            query, item = runtime.vectors(rows.matrix)
            scores = places_among(query, item, rows.label)
        else:
            scores = runtime.predict(rows.matrix)
    value = MEASURES[job.answer.kind][metric](Outcomes(rows.label, scores, rows.group), job.answer)
    if value is None or not math.isfinite(value):
        raise TrainingError(f"{metric} cannot be measured on the validation rows")
    return float(value)
