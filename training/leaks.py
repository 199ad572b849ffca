"""Detects label leakage: columns that reveal an outcome that is unknown at prediction time."""

from __future__ import annotations

import numpy as np

from tondo.training.package.arrays import Floats, Matrix

LEAK_THRESHOLD = 0.95
"""The fraction of explained variance above which a single column is suspicious."""
_ID_LEAK_THRESHOLD = 0.3
_BINS = 32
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
    missing = np.isnan(values)
    by_missing = explained_variance(missing.astype(np.float64), outcome) if missing.any() else 0.0
    if by_missing > limit:
        return f"whether {name} is missing explains {by_missing:.0%} of the outcome"
    by_value = explained_variance(values, outcome)
    if by_value > limit:
        return f"{name} alone explains {by_value:.0%} of the outcome"
    if is_id and by_value > _ID_LEAK_THRESHOLD:
        return f"{name} looks like a unique ID, but explains {by_value:.0%} of the outcome"
    return ""


def explained_variance(values: Matrix | Floats, outcome: Floats) -> float:
    """Returns the fraction of the outcome's variance that the binned values explain."""
    bins = max(2, min(_BINS, len(values) // _MIN_ROWS_PER_BIN))
    present = values[~np.isnan(values)]
    edges = np.quantile(present, np.arange(1, bins) / bins) if present.size else present
    repeated = edges[1:][edges[1:] == edges[:-1]]  # a frequent value gets its own bin
    edges = np.unique([*edges, *np.nextafter(repeated, -np.inf)])
    bucket = np.where(np.isnan(values), len(edges) + 1, np.searchsorted(edges, values, side="left"))
    count = np.bincount(bucket)
    total_squares = ((outcome - outcome.mean(axis=0)) ** 2).sum()
    if not total_squares:
        return 0.0
    sums = np.stack([np.bincount(bucket, part) for part in outcome.T], axis=1)[count > 0]
    means = sums / count[count > 0, None]
    between_bin_squares = (count[count > 0, None] * (means - outcome.mean(axis=0)) ** 2).sum()
    return float(between_bin_squares / total_squares)
