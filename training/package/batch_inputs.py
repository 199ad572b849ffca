"""Converts a block of features to a model's input matrix."""

from __future__ import annotations

from array import array
from collections.abc import Callable, Sequence

from tondo.features.definitions.plan import ServicePlan
from tondo.features.language.expressions import Col
from tondo.features.online.blocks import ServedBlock
from tondo.training.package.arrays import Matrix
from tondo.training.package.columns import (
    NUMERIC_DTYPES,
    MatrixColumn,
    PrepareRows,
    category_codes,
    category_encoder,
    matrix_dtype,
    output_types,
)

PrepareBatch = Callable[[ServedBlock], Matrix]


def compile_batch(
    plan: ServicePlan, columns: Sequence[MatrixColumn], prepare: PrepareRows
) -> PrepareBatch:
    """Returns a batch version of ``prepare``.

    Falls back to ``prepare`` unless every column is an unmodified float32 number or category.
    """
    names = [
        column.expr.name if isinstance(column.expr, Col) and column.length is None else ""
        for column in columns
    ]
    types, codes = output_types(plan), category_codes(columns)
    if matrix_dtype(columns) != "float32" or not all(
        types.get(name) in NUMERIC_DTYPES or (name and column.name in codes)
        for name, column in zip(names, columns, strict=True)
    ):
        return row_wise_converter(prepare)
    encoders = tuple(
        category_encoder(codes[each.name]) if each.name in codes else None
        for each in columns
        if codes
    )
    outputs = array("q", map([*types].index, names)).tobytes()
    return lambda block: block.matrix(outputs, encoders)


def row_wise_converter(prepare: PrepareRows) -> PrepareBatch:
    """Returns a batch converter that passes every row to ``prepare``."""
    return lambda batch: prepare(batch.values())
