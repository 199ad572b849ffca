"""Puts medians in the place of missing numbers for estimators that have no answer without them."""

from __future__ import annotations

from collections.abc import Container
from dataclasses import replace
from typing import TYPE_CHECKING

import numpy as np

from tondo.features.language.expressions import when
from tondo.features.language.types import infer
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import (
    NUMERIC,
    MatrixColumn,
    as_floats,
    compile_table,
    output_types,
)
from tondo.training.package.fitted_types import FamilyRows
from tondo.training.package.own_code.values import frame_of_values
from tondo.training.trainers.estimators.reference import NoAnswer, Reference

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset

_ROWS = 1_000


def needed_numbers(
    dataset: Dataset, reference: Reference, codes: Container[str]
) -> dict[str, float]:
    """The numbers that an estimator cannot do without, with their medians in the training rows.

    For the columns of ``codes``, that is a value which occurs.
    """
    train = FamilyRows(dataset.plan, dataset.train.table)
    medians = {
        column.name: _median(as_floats(train.values(column)), is_code=column.name in codes)
        for column in dataset.inputs
        if train.dtype(column) in NUMERIC
    }
    # The row with the fewest gaps, because a missing text may make it fail too.
    rows = frame_of_values(dataset.plan, dataset.inputs, train.table.slice(0, _ROWS))
    whole = rows.iloc[[int(rows.isna().sum(axis=1).argmin())]].copy()
    for name, median in medians.items():
        whole[name] = median

    def is_needed(*names: str) -> bool:
        row = whole.copy()
        row[list(names)] = np.nan
        try:
            return not np.isfinite(reference.answers(row)).all()
        except NoAnswer:
            return True

    if not is_needed(*medians) or is_needed():
        return {}
    return {name: median for name, median in medians.items() if is_needed(name)}


def _median(values: Floats, *, is_code: bool) -> float:
    """The median of the values that are not missing; 0 if all are."""
    known = values[~np.isnan(values)]
    if not known.size:
        return 0.0
    return float(np.quantile(known, 0.5, method="lower") if is_code else np.median(known))


def filled(dataset: Dataset, values: dict[str, float]) -> Dataset:
    """The same, with these values where the columns of these names have none."""
    types = output_types(dataset.plan)

    def fill(column: MatrixColumn) -> MatrixColumn:
        if column.name not in values:
            return column
        value = values[column.name]
        expr, dtype = column.expr, infer(column.expr, types)
        if dtype == "float":  # to an estimator, NaN is a missing value too
            expr = when(expr == expr, expr, None)
        return replace(column, expr=expr.fill_null(value >= 0.5 if dtype == "bool" else value))

    # An imported estimator may have its own names for the inputs.
    columns = [fill(column) if _is_input(column, dataset) else column for column in dataset.columns]
    prepare = compile_table(dataset.plan, columns)
    other = dataset.reading(columns, lambda part: prepare(part.table))
    return replace(other, inputs=tuple(fill(column) for column in dataset.inputs))


def _is_input(column: MatrixColumn, dataset: Dataset) -> bool:
    return any(each.name == column.name and each.expr is column.expr for each in dataset.inputs)
