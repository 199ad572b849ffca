"""Drift checks for string columns that a model reads only through expressions like ``fill_null``.

Packages store no histograms for these columns, so the baseline is computed from the training set.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.errors import NotFound
from tondo.features.offline.splits import EntitySplit, select_split
from tondo.features.offline.training_set import load_training_set
from tondo.serving.monitoring import DriftPolicy, DriftReport, check
from tondo.serving.monitoring.input_counts import reference_histogram
from tondo.training.package import Package
from tondo.training.package.baseline import text_bins, text_codes
from tondo.training.package.columns import MAX_CATEGORIES, STRING_DTYPE, frequent_strings


def indirect_string_columns(package: Package) -> list[str]:
    """Returns the string inputs that have no stored histogram, excluding tokenized free text."""
    columns = (column for column in package.manifest.columns if not column.tokenizer)
    inputs = {name for column in columns for name in column.expr.names()}
    inputs -= package.baseline().features.keys()
    return [
        output.column
        for output in package.plan.outputs
        if output.column in inputs and output.dtype == STRING_DTYPE
    ]


def compare_string_columns(
    names: Sequence[str], training_set: Path, rows: pa.Table, policy: DriftPolicy
) -> DriftReport:
    """Checks string columns for drift. Raises NotFound if the training set was deleted."""
    train_rows = _training_rows(training_set, names)
    references, windows = {}, {}
    for name in names:
        categories = frequent_strings(train_rows[name], MAX_CATEGORIES)
        references[name] = reference_histogram(text_bins(train_rows[name], categories))
        windows[name] = references[name].count(text_codes(rows[name], categories))
    return check(references, windows, policy)


def _training_rows(folder: Path, names: Sequence[str]) -> pa.Table:
    try:
        training_set = load_training_set(folder)
        split, time_column = training_set.splits["train"], training_set.time_column
        keys = split.columns if isinstance(split, EntitySplit) else ()
        rows = pq.read_table(training_set.path, columns=sorted({*names, time_column, *keys}))
    except (FileNotFoundError, KeyError, NotFound) as error:
        raise NotFound("the training rows no longer exist", "Train the model again.") from error
    return select_split(rows, time_column, split)
