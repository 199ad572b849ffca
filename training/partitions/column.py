"""Encodes the value of ``partition_by`` as an input, whose category code selects the model."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput
from tondo.features.language.expressions import Col
from tondo.training.canvas import CanvasModel
from tondo.training.definition.partitions import PARTITION_OUTPUT, partition_output
from tondo.training.package.columns import (
    MAX_CATEGORIES,
    MatrixColumn,
    frequent_strings,
)

MAX_PARTITIONS = 5_000
"""The most values with a model of their own. Those with fewer rows use the global model."""


def with_partition_column(
    model: CanvasModel, plan: ServicePlan, columns: Sequence[MatrixColumn], train_rows: pa.Table
) -> tuple[MatrixColumn, ...]:
    """Returns the columns with one that has a category for each partition."""
    if not model.partition_by:
        return tuple(columns)
    output = _output_name(model, plan)
    values = train_rows.column(output).combine_chunks()
    counts = np.asarray(pc.value_counts(values).field("counts"))
    limit = np.clip((counts >= model.min_partition_rows).sum(), MAX_CATEGORIES, MAX_PARTITIONS)
    categories = frequent_strings(values, int(limit))
    column = MatrixColumn(added_column_name(model), Col(output), categories=categories)
    for index, each in enumerate(columns):
        if _reads_only(each, output):
            column = column if output == PARTITION_OUTPUT else replace(column, name=each.name)
            return *columns[:index], column, *columns[index + 1 :]
    return *columns, column


def added_column_name(model: CanvasModel) -> str:
    """Names the column if the model would not have it without ``partition_by``.

    No trees then split on it, so the global model is the one that the user would have had.
    """
    return f"{model.partition_by.replace(':', '__')}_partition"


def find_partition_column(
    model: CanvasModel, plan: ServicePlan, columns: Sequence[MatrixColumn]
) -> MatrixColumn:
    """Returns the column of ``with_partition_column``. Raises BadInput if a step has removed it."""
    output = _output_name(model, plan)
    for column in (each for each in columns if _reads_only(each, output)):
        return column
    raise BadInput(
        f"the prepare step of {model.family} has lost the column of {model.partition_by}",
        "Keep the columns of steps.prepare(context).",
    )


def _reads_only(column: MatrixColumn, output: str) -> bool:
    return isinstance(column.expr, Col) and column.expr.name == output


def _output_name(model: CanvasModel, plan: ServicePlan) -> str:
    if (output := partition_output(plan, model.partition_by)) is None:
        raise BadInput(f"the training rows of {model.family} lack {model.partition_by}")
    return output.column
