"""Converts a batch of feature lookups to a model's input matrix, once per entity."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

import numpy as np

from tondo.features.definitions.plan import ServicePlan
from tondo.features.language.expressions import Col
from tondo.features.online.served import OutputGroup, ServedBatch
from tondo.training.package.arrays import Matrix
from tondo.training.package.columns import (
    NUMERIC_DTYPES,
    MatrixColumn,
    PrepareRows,
    matrix_from_rows,
    output_types,
)

PrepareBatch = Callable[[ServedBatch], Matrix]


def compile_batch(
    plan: ServicePlan, columns: Sequence[MatrixColumn], prepare: PrepareRows
) -> PrepareBatch:
    """Returns a batch version of ``prepare``.

    Falls back to ``prepare`` unless every column is an unmodified numeric output.
    """
    names = [
        column.expr.name if isinstance(column.expr, Col) and column.length is None else ""
        for column in columns
    ]
    types = output_types(plan)
    if not all(types.get(name) in NUMERIC_DTYPES for name in names):
        return row_wise_converter(prepare)
    outputs = list(types)
    columns_by_output: dict[int, list[int]] = {}
    for index, name in enumerate(names):
        columns_by_output.setdefault(outputs.index(name), []).append(index)

    def prepare_batch(batch: ServedBatch) -> Matrix:
        matrix = np.empty((len(batch), len(names)), np.float32)
        for group in batch.groups:
            _fill_columns(matrix, group, columns_by_output)
        return matrix

    return prepare_batch


def row_wise_converter(prepare: PrepareRows) -> PrepareBatch:
    """Returns a batch converter that passes every row to ``prepare``."""
    return lambda batch: prepare([row.values for row in batch])


def _fill_columns(
    matrix: Matrix, group: OutputGroup, columns_by_output: Mapping[int, Sequence[int]]
) -> None:
    """Copies an output group's feature values into the corresponding matrix columns."""
    pairs = [
        (index, value_index)
        for value_index, output in enumerate(group.outputs)
        for index in columns_by_output.get(output, ())
    ]
    if not pairs:
        return
    column_indexes, value_indexes = zip(*pairs, strict=True)
    rows = [values for values, *_ in group.entities]
    if value_indexes != tuple(range(len(group.outputs))):
        rows = [[values[value_index] for value_index in value_indexes] for values in rows]
    matrix[:, column_indexes] = matrix_from_rows(rows)[group.places]
