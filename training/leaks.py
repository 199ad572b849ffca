"""Finds columns that know the outcome, which models would not have when they are asked."""

from __future__ import annotations

import numpy as np

from tondo.training.package.arrays import Floats, Matrix

TOO_GOOD = 0.95
"""The share of the outcome above which a single column is suspicious."""
_GROWS = 0.3
_BINS = 32
_ROWS_IN_BIN = 20


def leak(
    name: str,
    values: Matrix | Floats,
    outcome: Floats,
    *,
    is_id: bool = False,
    limit: float = TOO_GOOD,
) -> str:
    """Why a column may know the outcome; "" if nothing suggests it.

    ``outcome`` has a column for each class or number, ``values`` are NaN where they are missing.
    ``is_id`` says that every row has a value of its own, which should not tell anything. ``limit``
    is the share of the outcome above which a column is suspicious.
    """
    missing = np.isnan(values)
    by_missing = explained(missing.astype(np.float64), outcome) if missing.any() else 0.0
    if by_missing > limit:
        return f"whether {name} is filled in explains {by_missing:.0%} of the outcome"
    by_value = explained(values, outcome)
    if by_value > limit:
        return f"{name} alone explains {by_value:.0%} of the outcome"
    if is_id and by_value > _GROWS:
        return f"{name} differs in every row, but explains {by_value:.0%} of the outcome"
    return ""


def explained(values: Matrix | Floats, outcome: Floats) -> float:
    """The share of the outcome's variance between groups of rows with about the same value."""
    bins = max(2, min(_BINS, len(values) // _ROWS_IN_BIN))
    known = values[~np.isnan(values)]
    edges = np.quantile(known, np.arange(1, bins) / bins) if known.size else known
    repeated = edges[1:][edges[1:] == edges[:-1]]  # a value of many rows is a group of its own
    edges = np.unique([*edges, *np.nextafter(repeated, -np.inf)])
    place = np.where(np.isnan(values), len(edges) + 1, np.searchsorted(edges, values, side="left"))
    count = np.bincount(place)
    total = ((outcome - outcome.mean(axis=0)) ** 2).sum()
    if not total:
        return 0.0
    sums = np.stack([np.bincount(place, part) for part in outcome.T], axis=1)[count > 0]
    means = sums / count[count > 0, None]
    between = (count[count > 0, None] * (means - outcome.mean(axis=0)) ** 2).sum()
    return float(between / total)
