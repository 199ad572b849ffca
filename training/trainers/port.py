"""The trainer interface and its input and result types."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Protocol

from tondo.features.findings import Finding
from tondo.training.definition.metrics import AnyMetric
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.arrays import Floats, Floats32, Matrix
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.partitions import Partitions
from tondo.training.progress import ProgressReporter
from tondo.training.requirements import Requirements
from tondo.training.trainers.modules.spec import NetworkSpec
from tondo.training.trainers.packed_files import PackedFiles


@dataclass(frozen=True, slots=True)
class PartitionJob:
    """The partitions to train: each one's category code in ``column``, value and most rounds."""

    column: str
    members: tuple[tuple[int, str, int], ...]


@dataclass(frozen=True, slots=True)
class TrainingJob:
    """A training job: data files written by ``write_split``, parameters and limits.

    Attributes:
        early_stopping: Stop after this many rounds without a better ``metric`` (0: never).
        report_every: The number of rounds between checkpoints and progress reports.
        metric: The metric to monitor on the validation rows.
        answer: The model's output type.
        categories: Each column's category count (0 if numeric). Empty if all are numeric.
        columns: The matrix column names, for messages.
        items: The indexes of the item columns, for a two-tower model.
        memory: Bytes per worker (0: the whole machine). Larger datasets stay on disk.
        offset: Returns what was subtracted from the labels of these rows, if anything.
        network: The user's own network, which is trained instead of a built-in one.
        start: The model file, or the weights, of the version whose training continues.
        requirements: The packages that the job's code imports.
        partitions: The parts of the rows that also get a model of their own.
        hidden: The indexes of columns that only select a partition, which trees must not read.
        stops_at_once: Whether XGBoost may stop early between two checkpoints.
    """

    # The first field is unpickled first, so a worker has the packages before it loads the code.
    requirements: Requirements = field(default=Requirements(), kw_only=True)
    name: str
    train: Path
    validate: Path
    parameters: Mapping[str, Any]
    rounds: int
    early_stopping: int
    report_every: int
    seed: int
    metric: AnyMetric
    threads: int = 1
    answer: Answer = PROBABILITY
    categories: tuple[int, ...] = ()
    columns: tuple[str, ...] = ()
    items: tuple[int, ...] = ()
    memory: int = 0
    offset: Callable[[Matrix], Floats32] | None = None
    network: NetworkSpec | None = None
    start: bytes = b""
    partitions: PartitionJob | None = None
    hidden: tuple[int, ...] = ()
    stops_at_once: bool = False


@dataclass(frozen=True, slots=True)
class FittedModel:
    """A trained model, truncated to its best round, in its runtime's file format.

    Attributes:
        curve: The validation metrics of every round.
        attempts: Greater than 1 if training resumed after a failure.
        expected: The trainer's scores for the validation rows, if it computed any.
        from_disk: Whether the rows did not fit in a worker's memory.
        columns: The model's inputs, if they differ from the dataset's columns.
        remarks: Caveats to show to the user.
        files: The files packaged with a custom class.
        before_refit: The validation scores from before the model was refit on those rows.
        weights: The tensors of a user's network as safetensors, from which training can continue.
        partitions: The models that replace this one for some values of ``partition_by``.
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
    remarks: tuple[Finding, ...] = ()
    files: PackedFiles | None = None
    before_refit: Floats | None = None
    weights: bytes = b""
    partitions: Partitions | None = None

    def partition_rounds(self) -> dict[str, int] | None:
        """Returns the best number of rounds of each value that has its own model."""
        if self.partitions is None:
            return None
        return {each.value: each.rounds for each in self.partitions.parts if each.model}

    def with_remarks(self, *remarks: Finding | None) -> FittedModel:
        """Returns a copy with further remarks, leaving out None and those that it already has."""
        return replace(self, remarks=tuple(dict.fromkeys(filter(None, (*self.remarks, *remarks)))))


class Trainer(Protocol):
    """Runs training jobs, in this process or on a cluster."""

    def fit(self, job: TrainingJob, report: ProgressReporter) -> FittedModel:
        """Trains a model and sends progress to ``report``. Raises TrainingError on failure."""
        ...


class LazyTrainer(Trainer):
    """Creates the real trainer on demand, so that a cached run skips loading its libraries."""

    def __init__(self, factory: Callable[[], Trainer]) -> None:
        self._make = factory

    def fit(self, job: TrainingJob, report: ProgressReporter) -> FittedModel:
        return self._make().fit(job, report)
