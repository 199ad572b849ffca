"""Detects label leakage: columns that reveal an outcome that is unknown at prediction time."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np
from numpy.typing import NDArray

from tondo.features.values.distinct import sorted_distinct

if TYPE_CHECKING:  # tondo init uses this module, and needs no model package
    from tondo.training.package.arrays import Floats, Matrix

LEAK_THRESHOLD = 0.95
"""The fraction of explained variance above which a single column is suspicious."""
_ID_LEAK_THRESHOLD = 0.3
_MAX_BINS = 32
_MIN_ROWS_PER_BIN = 20


def describe_leak(
    name: str,
    values: Matrix | Floats,
    outcome: Floats,
    *,
    is_id: bool = False,
    limit: float = LEAK_THRESHOLD,
) -> str:
    """Describes why a column may leak the label, or returns "" if it does not appear to.

    ``outcome`` has one column per class or target, and missing ``values`` are NaN. ``is_id`` marks
    a column that is unique per row, and so should not be predictive. ``limit`` is the fraction of
    explained variance above which the column is suspicious.
    """
    is_missing = np.isnan(values)
    null_score = (
        explained_variance(is_missing.astype(np.float64), outcome) if is_missing.any() else 0.0
    )
    if null_score > limit:
        return f"whether {name} is missing explains {null_score:.0%} of the outcome"
    value_score = explained_variance(values, outcome)
    if value_score > limit:
        return f"{name} alone explains {value_score:.0%} of the outcome"
    if is_id and value_score > _ID_LEAK_THRESHOLD:
        return f"{name} looks like a unique ID, but explains {value_score:.0%} of the outcome"
    return ""


def quantile_bins(values: Matrix | Floats) -> NDArray[np.int64]:
    """Returns each value's bin. Bins have about equal sizes, and NaN has its own."""
    bin_count = max(2, min(_MAX_BINS, len(values) // _MIN_ROWS_PER_BIN))
    valid_values = values[~np.isnan(values)]
    edges = (
        np.quantile(valid_values, np.arange(1, bin_count) / bin_count)
        if valid_values.size
        else valid_values
    )
    tied_edges = edges[1:][edges[1:] == edges[:-1]]  # a frequent value gets its own bin
    edges = sorted_distinct([*edges, *np.nextafter(tied_edges, -np.inf)])
    return np.where(np.isnan(values), len(edges) + 1, np.searchsorted(edges, values, side="left"))


def explained_variance(values: Matrix | Floats, outcome: Floats) -> float:
    """Returns the fraction of the outcome's variance that the binned values explain."""
    bucket = quantile_bins(values)
    count = np.bincount(bucket)
    total_squares = ((outcome - outcome.mean(axis=0)) ** 2).sum()
    if not total_squares:
        return 0.0
    sums = np.stack([np.bincount(bucket, column) for column in outcome.T], axis=1)[count > 0]
    means = sums / count[count > 0, None]
    between_bin_squares = (count[count > 0, None] * (means - outcome.mean(axis=0)) ** 2).sum()
    return float(between_bin_squares / total_squares)
