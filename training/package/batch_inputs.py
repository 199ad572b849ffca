"""Converts a block of features to a model's input matrix."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from tondo.features.definitions.plan import ServicePlan
from tondo.features.language.expressions import Call, Col
from tondo.features.online.block_matrix import BlockColumn
from tondo.features.online.blocks import ServedBlock
from tondo.features.values.dtypes import DType
from tondo.training.package.arrays import Matrix
from tondo.training.package.columns import (
    LIST_DTYPES,
    NUMERIC_DTYPES,
    STRING_LIST_DTYPE,
    MatrixColumn,
    PrepareRows,
    codebook,
    matrix_dtype,
    output_types,
    unknown_code,
)

PrepareBatch = Callable[[ServedBlock], Matrix]


def compile_batch(
    plan: ServicePlan, columns: Sequence[MatrixColumn], prepare: PrepareRows
) -> PrepareBatch:
    """Returns a batch version of ``prepare``.

    Falls back to ``prepare`` unless every column is an unmodified float32 number or category, a
    list of those, or a list's length.
    """
    types = output_types(plan)
    copied = tuple(filter(None, (_block_column(column, types) for column in columns)))
    if matrix_dtype(columns) != "float32" or len(copied) < len(columns):
        return row_wise_converter(prepare)
    inputs = sum(column.length for column in copied)

    def prepare_block(block: ServedBlock) -> Matrix:
        matrix = block.matrix(copied, inputs)
        return prepare(block.values()) if matrix is None else matrix  # which names the long list

    return prepare_block


def _block_column(column: MatrixColumn, types: Mapping[str, DType]) -> BlockColumn | None:
    match column.expr:
        case Call("length", (Col(name),)) if types[name] in (*LIST_DTYPES, STRING_LIST_DTYPE):
            return BlockColumn([*types].index(name), is_count=True)
        case Col(name) if column.length != 0 and not column.expands_text:
            index, length = [*types].index(name), column.length or 1
            if column.categories is not None:
                codes = codebook(column)
                return BlockColumn(index, length, codes=codes, unknown=unknown_code(codes))
            if types[name] in (*NUMERIC_DTYPES, *LIST_DTYPES):
                return BlockColumn(index, length)
    return None


def row_wise_converter(prepare: PrepareRows) -> PrepareBatch:
    """Returns a batch converter that passes every row to ``prepare``."""
    return lambda batch: prepare(batch.values())
