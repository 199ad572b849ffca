"""Converts a batch of feature lookups to a model's input matrix, once per entity."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

import numpy as np

from tondo.features.definitions.plan import ServicePlan
from tondo.features.language.expressions import Col
from tondo.features.online.served import OutputGroup, ServedBatch
from tondo.training.package.arrays import Matrix
from tondo.training.package.columns import (
    NUMERIC,
    MatrixColumn,
    PrepareRows,
    matrix_of_rows,
    output_types,
)

PrepareMany = Callable[[ServedBatch], Matrix]


def compile_many(
    plan: ServicePlan, columns: Sequence[MatrixColumn], prepare: PrepareRows
) -> PrepareMany:
    """Returns a batch version of ``prepare``.

    Falls back to ``prepare`` unless every column is an unmodified numeric output.
    """
    names = [
        column.expr.name if isinstance(column.expr, Col) and column.length is None else ""
        for column in columns
    ]
    types = output_types(plan)
    if not all(types.get(name) in NUMERIC for name in names):
        return row_wise_converter(prepare)
    outputs = list(types)
    columns_of: dict[int, list[int]] = {}
    for index, name in enumerate(names):
        columns_of.setdefault(outputs.index(name), []).append(index)

    def prepare_many(served: ServedBatch) -> Matrix:
        matrix = np.empty((len(served), len(names)), np.float32)
        for group in served.groups:
            _fill_columns(matrix, group, columns_of)
        return matrix

    return prepare_many


def row_wise_converter(prepare: PrepareRows) -> PrepareMany:
    """Returns a batch converter that passes every row to ``prepare``."""
    return lambda served: prepare([row.values for row in served])


def _fill_columns(
    matrix: Matrix, group: OutputGroup, columns_of: Mapping[int, Sequence[int]]
) -> None:
    """Copies an output group's feature values into the corresponding matrix columns."""
    pairs = [
        (index, number)
        for number, output in enumerate(group.outputs)
        for index in columns_of.get(output, ())
    ]
    if not pairs:
        return
    indexes, numbers = zip(*pairs, strict=True)
    rows = [values for values, *_ in group.entities]
    if numbers != tuple(range(len(group.outputs))):
        rows = [[values[number] for number in numbers] for values in rows]
    matrix[:, indexes] = matrix_of_rows(rows)[group.places]
