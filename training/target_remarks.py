"""Warns about problems that an aggregate metric hides: weak targets, label shift and outliers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.training.package.arrays import Floats

CHAMPION_TOLERANCE = 0.05
"""The fraction by which a target's RMSE may exceed the champion's without a warning."""
_MIN_CLASS_ROWS = 10


def weak_target_remarks(
    names: Sequence[str],
    labels: Floats,
    scores: Floats,
    rival: str,
    rival_scores: Floats,
    tolerance: float = 0,
) -> Iterator[str]:
    """Warns about each target on which the model does not beat its ``rival``."""
    if len(names) < 2:
        return
    errors = (np.sqrt(np.mean((each - labels) ** 2, axis=0)) for each in (scores, rival_scores))
    for name, rmse, rival_rmse in zip(names, *errors, strict=True):
        if rmse > 0 and rmse >= rival_rmse * (1 + tolerance):
            yield (
                f"For the target {name}, its rmse is {rmse:.4g}, against {rival_rmse:.4g} for "
                f"{rival}. The gates pool all targets, so those with the largest values dominate. "
                "Put the labels on the same scale, or train a model for each."
            )


def shifted_level_remarks(labels: Floats, scores: Floats) -> Iterator[str]:
    """Warns if the model's RMSE is worse than predicting the mean test label.

    This is not a gate, because that mean is unknown at training time.
    """
    error, spread = np.sqrt(np.mean((scores - labels) ** 2)), labels.std()
    if error > spread > 0:
        yield (
            f"Its rmse of {error:.4g} is worse than the {spread:.4g} of the test rows' own mean. "
            "The label may have shifted since the training period."
        )


def decisive_row_remarks(kind: str, labels: Floats) -> Iterator[str]:
    """Warns if a rare class or a single outlier makes the test metrics unreliable."""
    if kind == "probability":
        minority = int(min((labels > 0.5).sum(), (labels <= 0.5).sum()))
        if 0 < minority < _MIN_CLASS_ROWS:
            yield f"The rarer class has only {minority} of the test rows, so all metrics are noisy."
    elif kind == "value":
        squares = (labels - np.median(labels)) ** 2
        if squares.max() > squares.sum() / 2:
            yield (
                f"One test label causes {squares.max() / squares.sum():.0%} of the variance, so it "
                'dominates the rmse. Correct it if it is a placeholder, or use metric="mae".'
            )
