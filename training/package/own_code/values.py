"""Builds the input for custom-code models: an object matrix of unencoded values.

Missing values are None. A list is one value.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.plan import ServicePlan
from tondo.features.language.expressions import Col, Expr
from tondo.features.language.types import infer_dtype
from tondo.features.values.dtypes import DType
from tondo.features.values.integers import MAX_EXACT_INT
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.columns import (
    NUMERIC_DTYPES,
    STRING_DTYPE,
    MatrixColumn,
    PrepareRows,
    PrepareTable,
    RowValues,
    category_codes,
    compile_row_converter,
    compute_column,
    output_types,
)
from tondo.training.package.own_code.main import INTEGER, NUMBER, frame_of
from tondo.training.package.unknown import UNKNOWN_CATEGORY


def unexpanded_columns(
    plan: ServicePlan, columns: Sequence[MatrixColumn], is_declared: bool
) -> tuple[MatrixColumn, ...]:
    """Returns a model's columns without expanding lists or tokenizing strings.

    Unless the columns were declared, free-form string outputs such as names are added.
    """
    result = [
        MatrixColumn(column.name, column.expr)
        if column.is_category_list
        else replace(column, length=None, tokenizer=None, binary=None)
        for column in columns
    ]
    if not is_declared:
        names = {column.name for column in columns}
        string_outputs = (
            name for name, dtype in output_types(plan).items() if dtype == STRING_DTYPE
        )
        result += [MatrixColumn(name, Col(name)) for name in string_outputs if name not in names]
    return tuple(result)


def column_kinds(
    plan: ServicePlan, columns: Sequence[MatrixColumn], exact_columns: Collection[str] = ()
) -> dict[str, str]:
    """Returns each column's kind: number (including bool), text, list, or integer if exact."""
    schema = output_types(plan)
    kinds = {column.name: _expression_kind(column.expr, schema) for column in columns}
    return kinds | dict.fromkeys(exact_columns, INTEGER)


def large_integer_columns(
    plan: ServicePlan, columns: Sequence[MatrixColumn], tables: Sequence[pa.Table]
) -> list[str]:
    """Returns the columns that have integers which a float64 may round."""
    schema = output_types(plan)

    def is_large(expr: Expr, table: pa.Table) -> bool:
        bounds = pc.min_max(compute_column(expr, schema, table)).as_py()
        return any(abs(bound or 0) > MAX_EXACT_INT for bound in bounds.values())

    return [
        column.name
        for column in columns
        if infer_dtype(column.expr, schema) == "int"
        and any(is_large(column.expr, table) for table in tables)
    ]


def _expression_kind(expr: Expr, schema: Mapping[str, DType]) -> str:
    dtype = infer_dtype(expr, schema)
    if dtype in NUMERIC_DTYPES:
        return NUMBER
    return "list" if dtype.startswith("list<") else "text"


def compile_value_rows(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> PrepareRows:
    """Compiles a function that converts rows of service outputs to an object matrix."""
    return compile_row_converter(plan, columns, _to_object_matrix)


def compile_value_table(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> PrepareTable:
    """Compiles a function that converts a table of service outputs to an object matrix."""
    schema = output_types(plan)

    def prepare(table: pa.Table) -> Matrix:
        values = [compute_column(column.expr, schema, table).to_pylist() for column in columns]
        return _to_object_matrix([*zip(*values, strict=True)]).reshape(table.num_rows, len(columns))

    return prepare


def _to_object_matrix(rows: Sequence[RowValues]) -> Matrix:
    count = sum(map(len, rows))
    matrix: Matrix = np.fromiter(chain.from_iterable(rows), object, count)
    return matrix.reshape(len(rows), -1) if count else matrix


def split_numeric_columns(
    matrix: Matrix, kinds: Mapping[str, str]
) -> tuple[Floats, dict[str, list[Any]]]:
    """Splits a matrix into a float64 matrix and a dictionary of its non-numeric columns."""
    numeric_indexes = [index for index, kind in enumerate(kinds.values()) if kind == NUMBER]
    other_columns = {
        name: matrix[:, index].tolist()
        for index, (name, kind) in enumerate(kinds.items())
        if kind != NUMBER
    }
    return matrix[:, numeric_indexes].astype(np.float64), other_columns


def build_model_frame(
    plan: ServicePlan,
    columns: Sequence[MatrixColumn],
    table: pa.Table,
    exact_columns: Collection[str] = (),
) -> Any:
    """Converts a table to the data frame that is passed to a model."""
    kinds = column_kinds(plan, columns, exact_columns)
    return frame_of(kinds, *split_numeric_columns(compile_value_table(plan, columns)(table), kinds))


def drift_encoder(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> Callable[[Matrix], Matrix]:
    """Returns a function that encodes values as numbers for drift monitoring.

    Strings become category indexes. Lists, and strings without categories, become NaN.
    """
    codes, kinds = category_codes(columns), column_kinds(plan, columns)

    def encode(matrix: Matrix) -> Matrix:
        encoded_matrix = np.full(matrix.shape, np.nan, np.float32)
        for index, (name, kind) in enumerate(kinds.items()):
            if kind == NUMBER:
                encoded_matrix[:, index] = matrix[:, index].astype(np.float64)
            elif name in codes:
                vocab, strings = codes[name], matrix[:, index]
                encoded_matrix[:, index] = [
                    np.nan if t is None else vocab.get(t, UNKNOWN_CATEGORY) for t in strings
                ]
        return encoded_matrix

    return encode
