"""The interface of trainers, with their input and result."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import MatrixColumn
from tondo.training.packed_files import PackedFiles
from tondo.training.progress import Report


@dataclass(frozen=True, slots=True)
class TrainingJob:
    """A training job: data files of ``write_split``, parameters, and limits.

    Training stops after ``early_stopping`` rounds without improvement of ``metric`` on the
    validation rows (0: never). Every ``report_every`` rounds it saves a checkpoint and reports its
    progress. ``answer`` is what the model shall return for a row, and ``categories`` has the number
    of categories in each column of the matrix, 0 for numbers; empty means that all are numbers.
    ``columns`` are the names of the matrix's columns, for messages. ``items`` are the places of
    those that belong to the item, if two towers are to be trained. ``memory`` is how many bytes a
    worker may use, 0 for all that its machine has; rows that need more stay on the disk.
    """

    name: str
    train: Path
    validate: Path
    parameters: Mapping[str, Any]
    rounds: int
    early_stopping: int
    report_every: int
    seed: int
    metric: str
    threads: int = 1
    answer: Answer = PROBABILITY
    categories: tuple[int, ...] = ()
    columns: tuple[str, ...] = ()
    items: tuple[int, ...] = ()
    memory: int = 0


@dataclass(frozen=True, slots=True)
class FittedModel:
    """A trained model, cut to its best round, in the file format of its runtime.

    ``curve`` has the validation metrics of every round. ``attempts`` is above 1 if training resumed
    after a failure. ``expected`` has the trainer's own scores of the validation rows, if it
    computed any. ``from_disk`` says that the rows were too many for the memory of a worker.
    ``columns`` are what the model reads, if these are not the columns of the dataset. ``remark``
    says what people should know of it. ``files`` are those that were packed for a class.
    ``before_refit`` has the scores of the validation rows by the model that had not learned them.
    """

    model: bytes
    best_round: int
    curve: Mapping[str, tuple[float, ...]]
    seconds: float
    framework: str
    framework_version: str
    attempts: int = 1
    expected: Floats | None = None
    from_disk: bool = False
    columns: tuple[MatrixColumn, ...] = ()
    remark: str = ""
    files: PackedFiles | None = None
    before_refit: Floats | None = None


class Trainer(Protocol):
    """Runs training jobs, in this process or on a cluster."""

    def fit(self, job: TrainingJob, report: Report) -> FittedModel:
        """Trains a model. Raises TrainingError with the reason if that fails."""
        ...


class LateTrainer(Trainer):
    """Makes its trainer, and loads its libraries, for a job: a run from the cache has none."""

    def __init__(self, make: Callable[[], Trainer]) -> None:
        self._make = make

    def fit(self, job: TrainingJob, report: Report) -> FittedModel:
        return self._make().fit(job, report)
