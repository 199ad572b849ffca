"""Median imputation for estimators that cannot handle missing values."""

from __future__ import annotations

from collections.abc import Container
from dataclasses import replace
from typing import TYPE_CHECKING

import numpy as np

from tondo.features.language.expressions import when
from tondo.features.language.types import infer_dtype
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import (
    NUMERIC_DTYPES,
    MatrixColumn,
    as_floats,
    compile_table,
    output_types,
)
from tondo.training.package.fitted_types import FamilyRows
from tondo.training.package.own_code.values import build_model_frame
from tondo.training.trainers.estimators.reference import NoAnswer, ReferenceEstimator

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset

_SAMPLE_ROWS = 1_000


def required_medians(
    dataset: Dataset, reference: ReferenceEstimator, code_columns: Container[str]
) -> dict[str, float]:
    """Returns training medians for the numeric columns in which the estimator rejects NaN.

    For columns in ``code_columns``, the median is always an observed value.
    """
    train_rows = FamilyRows(dataset.plan, dataset.train.table)
    medians = {
        column.name: _median(
            as_floats(train_rows.values(column)), is_code=column.name in code_columns
        )
        for column in dataset.inputs
        if train_rows.dtype(column) in NUMERIC_DTYPES
    }
    # Use the most complete row, because a missing string can also make the estimator fail.
    rows = build_model_frame(dataset.plan, dataset.inputs, train_rows.table.slice(0, _SAMPLE_ROWS))
    base_row = rows.iloc[[int(rows.isna().sum(axis=1).argmin())]].copy()
    for name, median in medians.items():
        base_row[name] = median

    def fails_without(*names: str) -> bool:
        row = base_row.copy()
        row[list(names)] = np.nan
        try:
            return not np.isfinite(reference.answers(row)).all()
        except NoAnswer:
            return True

    if not fails_without(*medians) or fails_without():
        return {}
    return {name: median for name, median in medians.items() if fails_without(name)}


def _median(values: Floats, *, is_code: bool) -> float:
    """Returns the median, ignoring NaN, or 0 if all values are NaN."""
    valid_values = values[~np.isnan(values)]
    if not valid_values.size:
        return 0.0
    return float(
        np.quantile(valid_values, 0.5, method="lower") if is_code else np.median(valid_values)
    )


def impute_missing(dataset: Dataset, values: dict[str, float]) -> Dataset:
    """Returns the dataset with missing values replaced by ``values``, keyed by column name."""
    types = output_types(dataset.plan)

    def impute_column(column: MatrixColumn) -> MatrixColumn:
        if column.name not in values:
            return column
        value = values[column.name]
        expr, dtype = column.expr, infer_dtype(column.expr, types)
        if dtype == "float":  # to an estimator, NaN is a missing value too
            expr = when(expr == expr, expr, None)
        return replace(column, expr=expr.fill_null(value >= 0.5 if dtype == "bool" else value))

    # An imported estimator may have its own names for the inputs.
    columns = [
        impute_column(column) if _is_input(column, dataset) else column
        for column in dataset.columns
    ]
    prepare = compile_table(dataset.plan, columns)
    imputed_dataset = dataset.reading(columns, lambda split: prepare(split.table))
    return replace(
        imputed_dataset, inputs=tuple(impute_column(column) for column in dataset.inputs)
    )


def _is_input(column: MatrixColumn, dataset: Dataset) -> bool:
    return any(other.name == column.name and other.expr is column.expr for other in dataset.inputs)
