"""Distills a large model (the teacher) into a few small trees (the student)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.training import steps
from tondo.training.canvas import CanvasModel, Gates
from tondo.training.dataset import Dataset, Split
from tondo.training.definition.gpus import without_train_resources
from tondo.training.package import Package, compile_table
from tondo.training.package.answer import SCALAR_KINDS, Answer
from tondo.training.package.arrays import Floats
from tondo.training.rows.weights import WEIGHT
from tondo.training.steps import RunContext
from tondo.training.trainers.port import FittedModel

STUDENT_OF_KEY = "student_of"
"""The student parameter that records the teacher's version."""
SERVED_ROWS_KEY = "served_rows"
"""The student parameter that records how many served rows were used for training."""
_STUDENT_PARAMETERS: Mapping[str, Any] = {"max_depth": 5, "eta": 0.15}
_MAX_ROUNDS, _EARLY_STOPPING_ROUNDS = 100, 10


def distillation_blocker(teacher: Package) -> str:
    """Returns the reason that a model cannot be distilled, or "" if it can."""
    if teacher.manifest.answer.kind not in SCALAR_KINDS:
        return "distillation supports only models that predict a single number"
    if any(column.expands_text for column in teacher.manifest.columns):
        return "distillation does not support text columns"
    return ""


def build_student(
    model: CanvasModel, version: int, teacher: Package, served_rows: pa.Table | None = None
) -> CanvasModel:
    """Returns a small tree model that trains on the scores of ``teacher``.

    ``version`` is the teacher's version. The teacher scores the training rows and ``served_rows``,
    which need no labels.
    """
    lineage = {STUDENT_OF_KEY: version} | (
        {} if served_rows is None else {SERVED_ROWS_KEY: served_rows.num_rows}
    )
    return replace(
        without_train_resources(model),
        framework="xgboost",
        start_from="",
        answer=model.answer_kind,
        parameters={**_STUDENT_PARAMETERS, **lineage},
        rounds=_MAX_ROUNDS,
        early_stopping=_EARLY_STOPPING_ROUNDS,
        train=lambda context, dataset: _distill(context, dataset, teacher, served_rows),
    )


def _distill(
    context: RunContext, dataset: Dataset, teacher: Package, served_rows: pa.Table | None
) -> FittedModel:
    from tondo.training.trainers.xgboost import LocalTrainer

    if not context.frame.is_refit:  # a refitted teacher would pass on the test labels
        teacher = teacher.held_out()
    train_split, validation_split = (
        replace(split, label=_teacher_scores(teacher, split.table), group=None)
        for split in (dataset.train, dataset.validate)
    )
    if served_rows is not None:
        train_split = _add_served_rows(train_split, dataset, teacher, served_rows)
    # Ranking scores are distilled as a plain regression.
    kind = "probability" if dataset.answer.kind == "probability" else "value"
    model = replace(
        context.model,
        answer=kind,
        metric="",
        metrics=(),
        gates=Gates(),
        top_k=(),
        item="",
        partition_by="",
        min_rows=None,
        parameters=_STUDENT_PARAMETERS,
    )
    student_dataset = replace(
        dataset, train=train_split, validate=validation_split, answer=Answer(kind)
    )
    return steps.fit(replace(context, model=model, trainer=LocalTrainer()), student_dataset)


def _teacher_scores(teacher: Package, rows: pa.Table) -> Floats:
    return teacher.open_runtime().predict(teacher.prepare_table(rows))


def _add_served_rows(
    train: Split, dataset: Dataset, teacher: Package, served_rows: pa.Table
) -> Split:
    """Adds logged serving rows to the training split, excluding test rows to avoid leakage."""
    matrix = compile_table(dataset.plan, dataset.columns)(served_rows)
    test_rows = {row.tobytes() for row in dataset.test.matrix}
    is_new = np.array([row.tobytes() not in test_rows for row in matrix], dtype=bool)
    table = train.table
    if (weight := train.weight) is not None:  # a served row counts as much as an average one
        added = pa.table({WEIGHT: np.full(is_new.sum(), weight.mean())})
        table = pa.concat_tables([table, added], promote_options="default")
    return replace(
        train,
        table=table,
        matrix=np.concatenate([train.matrix, matrix[is_new]]),
        label=np.concatenate([train.label, _teacher_scores(teacher, served_rows)[is_new]]),
    )
