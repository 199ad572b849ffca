"""Warns about a model that predicts NaN or infinity, or fails for a missing value."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import numpy as np

from tondo.features.findings import Finding
from tondo.training.dataset import Dataset
from tondo.training.package import Runtime
from tondo.training.package.arrays import Floats, Ints
from tondo.training.package.file_columns import join_names
from tondo.training.package.own_code.failing_columns import failing_indexes
from tondo.training.package.own_code.process import CodeFailed, ProcessEnded


def non_finite_prediction_remarks(
    dataset: Dataset, runtime: Runtime, *, tries_gaps: bool = True
) -> Iterator[Finding]:
    """Warns about non-finite predictions, or about missing inputs that would cause them."""
    counts = [
        f"{count:,} of the {len(split.matrix):,} {name} rows"
        for name, split in dataset.splits().items()
        if (count := len(_non_finite_rows(runtime.predict(split.matrix))))
    ]
    if counts:
        yield Finding(
            "failing-predictions",
            f"The model predicts NaN or infinity for {join_names(counts)}. Such requests get "
            "no prediction.",
        )
    if counts or not tries_gaps:
        return
    rows_with_nulls = np.repeat(dataset.test.matrix[:1], len(dataset.columns), axis=0)
    np.fill_diagonal(rows_with_nulls, None)
    with suppress(CodeFailed, ProcessEnded):  # see failing_gap_remarks
        columns = [
            dataset.columns[row] for row in _non_finite_rows(runtime.predict(rows_with_nulls))
        ]
        # A column that ends with fill_null is never missing.
        if names := [c.name for c in columns if getattr(c.expr, "op", "") != "fill_null"]:
            yield Finding(
                "failing-predictions",
                "The model predicts NaN or infinity if a value is missing in "
                f"{join_names(names)}. Such requests get no prediction.",
            )


def missing_value_failure_remarks(dataset: Dataset, runtime: Runtime) -> Iterator[Finding]:
    """Warns about columns in which a missing value causes the model to raise an error."""
    columns = dataset.columns
    null_overrides: dict[int, object] = {
        index: None for index, c in enumerate(columns) if getattr(c.expr, "op", "") != "fill_null"
    }
    with suppress(ProcessEnded):
        if names := [
            columns[i].name for i in failing_indexes(runtime, null_overrides, dataset.test.matrix)
        ]:
            yield Finding(
                "failing-predictions",
                f"The model fails if a value is missing in {join_names(names)}, and one such "
                "row fails the whole batch",
                "To prevent this, use fill_null in columns= in model.py.",
            )


def _non_finite_rows(scores: Floats) -> Ints:
    return np.flatnonzero(~np.isfinite(scores).reshape(len(scores), -1).all(axis=1))
