"""Decides which partitions are trained, and which of their models are kept."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import numpy as np

from tondo.features.findings import Finding
from tondo.features.values.distinct import sorted_distinct
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset, Split
from tondo.training.package.arrays import Floats, Ints, Matrix
from tondo.training.package.columns import input_names
from tondo.training.package.partitions import Partition, Partitions, rows_by_code
from tondo.training.package.runtimes import open_tree_model
from tondo.training.partitions.column import find_partition_column
from tondo.training.scoring.evaluation import outcomes
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.paired import compute_lead, is_significant, jackknife_groups
from tondo.training.trainers.offsets import Offset
from tondo.training.trainers.port import FittedModel, PartitionJob

MIN_VALIDATION_ROWS = 30
TOO_FEW_ROWS, NOT_BETTER = "too few rows", "not clearly better"
_GROUPS = 10
_LEVEL = 0.025
"""Among many values, some lead by chance, and a model of few rows fails more often on rare ones."""


def plan_partitions(
    model: CanvasModel, dataset: Dataset, validation: Split, tested: Mapping[str, int] | None
) -> PartitionJob | None:
    """Returns the partitions to train: those with enough rows, or for a refit those ``tested``."""
    if not model.partition_by:
        return None
    column = find_partition_column(model, dataset.plan, dataset.columns)
    index, members = input_names(dataset.columns).index(column.name), []
    train_rows, validation_rows = (
        rows_by_code(split.matrix, index) for split in (dataset.train, validation)
    )
    for code, value in enumerate(column.categories or ()):
        has_enough_rows = (
            len(train_rows.get(code, ())) >= model.min_partition_rows
            and len(validation_rows.get(code, ())) >= MIN_VALIDATION_ROWS
        )
        if tested is None and has_enough_rows:
            members.append((code, value, model.rounds))
        elif tested is not None and value in tested and code in train_rows:
            members.append((code, value, tested[value]))
    return PartitionJob(column.name, tuple(members))


def select_partitions(
    model: CanvasModel,
    dataset: Dataset,
    validation: Split | None,
    fitted: FittedModel,
    offset: Offset | None,
) -> FittedModel:
    """Keeps the models that beat the global one on ``validation``, or all if that is None.

    The models in ``fitted`` do not have the ``offset`` yet. Those of the result's partitions do.
    """
    if fitted.partitions is None:
        return fitted
    name, trained = fitted.partitions.column, {p.value: p for p in fitted.partitions.parts}
    values = next(each.categories or () for each in dataset.columns if each.name == name)
    parts = [trained.get(value) or Partition(value, reason=TOO_FEW_ROWS) for value in values]
    if validation is not None:
        judge = _Judge(model, dataset, validation, fitted, offset)
        rows = rows_by_code(validation.matrix, input_names(dataset.columns).index(name))
        parts = [judge(p, rows[code]) if p.model else p for code, p in enumerate(parts)]
    if offset:
        parts = [replace(p, model=offset.add_to(p.model)) if p.model else p for p in parts]
    fitted = replace(fitted, partitions=Partitions(name, tuple(parts)))
    return fitted.with_remarks(_failure_remark(model, [*trained.values()]))


class _Judge:
    def __init__(
        self,
        model: CanvasModel,
        dataset: Dataset,
        validation: Split,
        fitted: FittedModel,
        offset: Offset | None,
    ) -> None:
        self._model, self._answer, self._offset = model, dataset.answer, offset
        self._framework, self._split = fitted.framework, validation
        self._global = outcomes(validation, self._predict(fitted.model, validation.matrix))
        self._groups = jackknife_groups(model, validation.table)

    def __call__(self, part: Partition, rows: Ints) -> Partition:
        metric, baseline = self._model.metric, Predictions(self._global.take(rows), self._answer)
        scores = self._predict(part.model, self._split.matrix[rows])
        candidate = Predictions(baseline.outcomes.with_scores(scores), self._answer)
        if np.isfinite(scores).all():
            part = replace(
                part, own_score=candidate.metric(metric), global_score=baseline.metric(metric)
            )
            if self._is_better(candidate, baseline, rows):
                return part
        return replace(part, model=b"", reason=NOT_BETTER)

    def _is_better(self, candidate: Predictions, baseline: Predictions, rows: Ints) -> bool:
        metric, loss = self._model.metric, self._model.kind.loss
        # A better order within a partition says nothing about how its scores compare with others'.
        if any(compute_lead(each, candidate, baseline) <= 0 for each in {metric, loss or metric}):
            return False
        groups = self._groups[rows]
        if (
            len(sorted_distinct(groups)) < _GROUPS
        ):  # the partition is one entity, or one span of time
            groups = np.arange(len(rows)) * _GROUPS // len(rows)
        groups = np.unique(groups, return_inverse=True)[1] % _GROUPS
        return is_significant(metric, candidate, baseline, groups, _LEVEL)

    def _predict(self, content: bytes, matrix: Matrix) -> Floats:
        scores = open_tree_model(self._framework, content).predict(matrix)
        scores = scores + self._offset.values(matrix) if self._offset else scores
        return self._answer.sort_quantiles(scores)


def _failure_remark(model: CanvasModel, trained: list[Partition]) -> Finding | None:
    if not (failed := [each for each in trained if not each.model]):
        return None
    return Finding(
        "failed-partition",
        f"{len(failed):,} of the {len(trained):,} partitions by {model.partition_by} could not be "
        f"trained, and use the global model. The first {failed[0].reason}",
        subject=model.partition_by,
    )
