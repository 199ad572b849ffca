"""What models with code of their own read: a matrix of objects, with the values as they are.

Missing values are None. A list is one value.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.definitions.plan import ServicePlan
from tondo.features.language.expressions import Col, Expr
from tondo.features.language.types import infer
from tondo.features.values.dtypes import DType
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.columns import (
    LISTS,
    NUMERIC,
    TEXT,
    MatrixColumn,
    PrepareRows,
    PrepareTable,
    Values,
    category_codes,
    computed,
    computed_rows,
    output_types,
)
from tondo.training.package.own_code.main import NUMBER, frame_of
from tondo.training.package.unknown import UNKNOWN


def whole_columns(
    plan: ServicePlan, columns: Sequence[MatrixColumn], is_declared: bool
) -> tuple[MatrixColumn, ...]:
    """The columns of a model with lists as one value.

    Unless they are declared, texts that no other model can read are added, such as names.
    """
    whole = [replace(column, length=None, tokenizer=None) for column in columns]
    if not is_declared:
        known = {column.name for column in columns}
        texts = (name for name, dtype in output_types(plan).items() if dtype == TEXT)
        whole += [MatrixColumn(name, Col(name)) for name in texts if name not in known]
    return tuple(whole)


def kinds_of(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> dict[str, str]:
    """What each column has: numbers, which include bools, texts or lists."""
    schema = output_types(plan)
    return {column.name: _kind(column.expr, schema) for column in columns}


def _kind(expr: Expr, schema: Mapping[str, DType]) -> str:
    dtype = infer(expr, schema)
    if dtype in NUMERIC:
        return NUMBER
    return "list" if dtype in LISTS else "text"


def compile_value_rows(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> PrepareRows:
    """Returns a function that converts rows of output values, in the plan's order."""
    return computed_rows(plan, columns, _matrix_of)


def compile_value_table(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> PrepareTable:
    """Returns a function that converts tables with the service's output columns."""
    schema = output_types(plan)

    def prepare(table: pa.Table) -> Matrix:
        values = [computed(column.expr, schema, table).to_pylist() for column in columns]
        return _matrix_of([*zip(*values, strict=True)]).reshape(table.num_rows, len(columns))

    return prepare


def _matrix_of(rows: Sequence[Values]) -> Matrix:
    count = sum(map(len, rows))
    matrix: Matrix = np.fromiter(chain.from_iterable(rows), object, count)
    return matrix.reshape(len(rows), -1) if count else matrix


def split_kinds(matrix: Matrix, kinds: Mapping[str, str]) -> tuple[Floats, dict[str, list[Any]]]:
    """The numbers of a matrix, and its other columns by name."""
    numbers = [place for place, kind in enumerate(kinds.values()) if kind == NUMBER]
    others = {
        name: matrix[:, place].tolist()
        for place, (name, kind) in enumerate(kinds.items())
        if kind != NUMBER
    }
    return matrix[:, numbers].astype(np.float64), others


def frame_of_values(plan: ServicePlan, columns: Sequence[MatrixColumn], table: pa.Table) -> Any:
    """The columns of a table as the data frame that a model gets."""
    kinds = kinds_of(plan, columns)
    return frame_of(kinds, *split_kinds(compile_value_table(plan, columns)(table), kinds))


def coding(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> Callable[[Matrix], Matrix]:
    """Returns a function that turns values into numbers, with which drift is measured.

    Texts become their places among the categories. Lists, and texts without any, are missing.
    """
    codes, kinds = category_codes(columns), kinds_of(plan, columns)

    def numbers(matrix: Matrix) -> Matrix:
        coded = np.full(matrix.shape, np.nan, np.float32)
        for place, (name, kind) in enumerate(kinds.items()):
            if kind == NUMBER:
                coded[:, place] = matrix[:, place].astype(np.float64)
            elif name in codes:
                known, texts = codes[name], matrix[:, place]
                coded[:, place] = [np.nan if t is None else known.get(t, UNKNOWN) for t in texts]
        return coded

    return numbers
