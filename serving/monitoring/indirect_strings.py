"""Drift checks for string columns that a model reads only through expressions like ``fill_null``.

Packages store no histograms for these columns, so the baseline is computed from the training set.
"""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow as pa

from tondo.serving.monitoring.drift import DriftPolicy, DriftReport, check
from tondo.serving.monitoring.input_counts import reference_histogram
from tondo.training.package import Package
from tondo.training.package.baseline import text_bins, text_codes
from tondo.training.package.columns import MAX_CATEGORIES, STRING_DTYPE, frequent_strings


def indirect_string_columns(package: Package) -> list[str]:
    """Returns the string inputs that have no stored histogram, excluding free text and images."""
    columns = (column for column in package.manifest.columns if not column.expands_text)
    inputs = {name for column in columns for name in column.expr.names()}
    inputs -= package.baseline().features.keys()
    return [
        output.column
        for output in package.plan.outputs
        if output.column in inputs and output.dtype == STRING_DTYPE
    ]


def compare_string_columns(
    names: Sequence[str], train_rows: pa.Table, rows: pa.Table, policy: DriftPolicy
) -> DriftReport:
    """Checks string columns for drift."""
    references, windows = {}, {}
    for name in names:
        categories = frequent_strings(train_rows[name], MAX_CATEGORIES)
        references[name] = reference_histogram(text_bins(train_rows[name], categories))
        windows[name] = references[name].count(text_codes(rows[name], categories))
    return check(references, windows, policy)
