"""The base class for in-process trainers that can resume from checkpoints."""

from __future__ import annotations

import hashlib
import math
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import orjson

from tondo.features.errors import DamagedData
from tondo.training.definition.metrics import AnyMetric, Metric, is_higher_better
from tondo.training.package.devices import CPU
from tondo.training.progress import Progress, ProgressReporter
from tondo.training.trainers.partitions import run_here, with_partitions
from tondo.training.trainers.port import FittedModel, Trainer, TrainingJob
from tondo.training.trainers.validation import ValidationRows

_MAXIMIZED_METRICS = ("aucpr", "map")
"""XGBoost's own metrics for which higher is better."""
UrgencyCheck = Callable[[int], bool]
"""Given the number of completed rounds, returns whether to save an unscheduled checkpoint."""
_MODEL_FILE, _STATE_FILE = "model.ubj", "state.json"


def never_urgent(rounds: int) -> bool:
    """The default ``UrgencyCheck`` callback, which never requests an extra checkpoint."""
    return False


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """Serialized training state and the validation metrics of every round."""

    model: bytes = b""
    rounds: int = 0
    curve: Mapping[str, tuple[float, ...]] = field(default_factory=dict)

    def numbers(self) -> dict[str, float]:
        """Returns the validation metrics of the latest round, where they are defined."""
        return {name: each[-1] for name, each in self.curve.items() if not math.isnan(each[-1])}


def write_checkpoint(folder: Path, checkpoint: Checkpoint) -> None:
    """Writes a checkpoint into an existing folder."""
    digest = hashlib.sha256(checkpoint.model).hexdigest()
    state = {"rounds": checkpoint.rounds, "curve": checkpoint.curve, "digest": digest}
    (folder / _MODEL_FILE).write_bytes(checkpoint.model)
    (folder / _STATE_FILE).write_bytes(orjson.dumps(state))


def read_checkpoint(folder: Path) -> Checkpoint:
    """Reads a checkpoint and verifies its digest, because XGBoost can crash on damaged files.

    Raises DamagedData if the digest differs.
    """
    try:
        model = (folder / _MODEL_FILE).read_bytes()
        state = orjson.loads((folder / _STATE_FILE).read_bytes())
        is_intact = hashlib.sha256(model).hexdigest() == state["digest"]
        curve = {
            name: tuple(math.nan if value is None else value for value in values)
            for name, values in state["curve"].items()
        }
        rounds = int(state["rounds"])
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise DamagedData(f"the checkpoint {folder} cannot be read: {error}") from error
    if not is_intact:
        raise DamagedData(f"the checkpoint {folder} is damaged", "Start a new run.")
    return Checkpoint(model, rounds, curve)


class LoadedRows(NamedTuple):
    """Training and validation data in the library's format.

    ``from_disk`` is set if the data was spilled to disk. ``labels`` are set if the library leaves
    it to Tondo to measure the validation rows.
    """

    train: Any
    validate: Any
    from_disk: bool
    labels: ValidationRows | None = None


class ResumableTrainer(Trainer, ABC):
    """An in-process trainer that produces a byte-identical model when resumed.

    ``device`` is "cuda" if a GPU was requested. It is checked when the rows are loaded, because a
    trainer may be created on one machine and sent to another.
    """

    def __init__(self, device: str = CPU) -> None:
        self.device = device

    @abstractmethod
    def select_device(self, parameters: Mapping[str, Any]) -> str:
        """Returns the library's name for the device to train on with these parameters.

        Raises GpuRefused if a GPU was requested, but training would run on the CPU.
        """

    @abstractmethod
    def load_rows(self, job: TrainingJob, shard: int = 0, shards: int = 1) -> LoadedRows:
        """Loads one worker's shard."""

    @abstractmethod
    def train(
        self,
        rows: LoadedRows,
        job: TrainingJob,
        start: Checkpoint,
        save: Callable[[Checkpoint], None],
        is_urgent: UrgencyCheck = never_urgent,
    ) -> Checkpoint:
        """Trains from ``start`` until all rounds are done or early stopping applies.

        Calls ``save`` after every ``report_every`` rounds, and as soon as possible once
        ``is_urgent`` returns True.
        """

    @abstractmethod
    def finish(
        self, job: TrainingJob, last: Checkpoint, seconds: float, attempts: int = 1
    ) -> FittedModel:
        """Builds the model from the best round. Raises TrainingError if none was trained."""

    def fit(self, job: TrainingJob, report: ProgressReporter) -> FittedModel:
        create_trainer = partial(type(self), device=self.device)
        return with_partitions(self._fit_global(job, report), job, create_trainer, run_here(report))

    def _fit_global(self, job: TrainingJob, report: ProgressReporter) -> FittedModel:
        start_time = time.perf_counter()
        rows = self.load_rows(job)
        checkpoint = self.train(rows, job, Checkpoint(), progress_callback(job, report))
        fitted_model = self.finish(job, checkpoint, time.perf_counter() - start_time)
        return replace(fitted_model, from_disk=rows.from_disk)


def progress_callback(job: TrainingJob, report: ProgressReporter) -> Callable[[Checkpoint], None]:
    """Returns a callback that reports progress at each checkpoint."""
    return lambda checkpoint: report(
        Progress("train", checkpoint.rounds, job.rounds, checkpoint.numbers())
    )


def best_round(values: Sequence[float], metric: AnyMetric) -> int:
    """Returns the index of the round with the best metric value. Ties go to the earliest.

    For a user's metric, they go to the latest. One that counts decisions stays the same until the
    predictions cross its threshold, which must not end the training.
    """
    is_maximized = is_higher_better(metric) or metric in _MAXIMIZED_METRICS
    gains = np.multiply(values, 1 if is_maximized else -1)
    if isinstance(metric, Metric):
        return len(gains) - 1 - int(np.argmax(np.where(np.isnan(gains), -np.inf, gains)[::-1]))
    return int(np.argmax(gains))


def should_stop(checkpoint: Checkpoint, job: TrainingJob) -> bool:
    """Whether training has reached the last round or the early stopping criterion."""
    if checkpoint.rounds >= job.rounds:
        return True
    values = checkpoint.curve.get(str(job.metric), ())
    if not values or not job.early_stopping:
        return False
    return len(values) - 1 - best_round(values, job.metric) >= job.early_stopping
