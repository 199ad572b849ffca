"""Fits a job's model once more for each partition of its rows."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from tondo.features.errors import TondoError, is_transient
from tondo.training.dataset import TrainingRows, read_parts, write_rows
from tondo.training.package.arrays import Ints
from tondo.training.package.partitions import Partition, Partitions, rows_by_code
from tondo.training.progress import Progress, ProgressReporter, ignore_progress
from tondo.training.trainers.loading import collect_rows
from tondo.training.trainers.port import FittedModel, Trainer, TrainingJob

STEP = "train partitions"


@dataclass(frozen=True, slots=True)
class PartitionRows:
    """The rows of one value, and the most rounds to fit on them."""

    value: str
    rounds: int
    train: TrainingRows
    validate: TrainingRows


class PartitionWork(Sequence[PartitionRows]):
    """A job's partitions. Their rows are copied only when a partition is started."""

    def __init__(self, job: TrainingJob) -> None:
        assert job.partitions is not None
        self._members, column = job.partitions.members, job.columns.index(job.partitions.column)
        self._rows = [collect_rows(job, read_parts(path)) for path in (job.train, job.validate)]
        self._indexes = [rows_by_code(rows.matrix, column) for rows in self._rows]

    def __len__(self) -> int:
        return len(self._members)

    def __getitem__(self, index: int) -> PartitionRows:  # type: ignore[override]
        code, value, rounds = self._members[index]
        train = self._rows[0].take(self._indexes[0][code])
        rows: Ints | None = self._indexes[1].get(code)
        # Only a refit lacks validation rows, and it does not stop early.
        validate = train.take(slice(1)) if rows is None else self._rows[1].take(rows)
        return PartitionRows(value, rounds, train, validate)


RunPartitions = Callable[[Callable[[PartitionRows], Partition], PartitionWork], Sequence[Partition]]


def with_partitions(
    fitted: FittedModel, job: TrainingJob, create_trainer: Callable[[], Trainer], run: RunPartitions
) -> FittedModel:
    """Adds the models of a job's partitions, if it has any. A failed fit affects no other."""
    if job.partitions is None:
        return fitted
    part_job = hide_column(replace(job, partitions=None), job.partitions.column)
    if fitted.framework == "xgboost" and "schedule" not in job.parameters:
        # A failed task starts again, so checkpoints would only cost time.
        part_job = replace(part_job, report_every=job.rounds, stops_at_once=True)
    task, start_time = partial(_fit_partition, create_trainer, part_job), time.perf_counter()
    parts = run(task, PartitionWork(job)) if job.partitions.members else ()
    partitions = Partitions(job.partitions.column, tuple(parts))
    seconds = fitted.seconds + time.perf_counter() - start_time
    return replace(fitted, partitions=partitions, seconds=seconds)


def hide_column(job: TrainingJob, name: str) -> TrainingJob:
    """Returns the job with a column that its trees do not read."""
    if name not in job.columns:
        return job
    column = job.columns.index(name)
    categories = tuple(0 if k == column else size for k, size in enumerate(job.categories))
    return replace(job, hidden=(column,), categories=categories)


def run_here(report: ProgressReporter) -> RunPartitions:
    """Returns a runner that fits one partition after the other."""

    def run(task: Callable[[PartitionRows], Partition], work: PartitionWork) -> list[Partition]:
        parts = []
        for rows in work:
            parts.append(task(rows))
            report(Progress(STEP, len(parts), len(work)))
        return parts

    return run


def _fit_partition(
    create_trainer: Callable[[], Trainer], job: TrainingJob, rows: PartitionRows
) -> Partition:
    with TemporaryDirectory() as folder:
        train, validate = (
            write_rows(Path(folder, name), getattr(rows, name)) for name in ("train", "validate")
        )
        job = replace(job, name=rows.value, train=train, validate=validate, rounds=rows.rounds)
        try:
            fitted = create_trainer().fit(job, ignore_progress)
        except TondoError as error:
            if is_transient(error):  # a rerun must give the same package
                raise
            return Partition(rows.value, reason=f"failed: {error.what}")
    return Partition(rows.value, fitted.model, fitted.best_round + 1)
