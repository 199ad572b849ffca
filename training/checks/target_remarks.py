"""Warns about problems that an aggregate metric hides: weak targets, label shift and outliers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.features.findings import Finding
from tondo.training.package.arrays import Floats

CHAMPION_TOLERANCE = 0.05
"""The fraction by which a target's RMSE may exceed the champion's without a warning."""
_MIN_CLASS_ROWS = 10


def weak_target_remarks(
    names: Sequence[str],
    labels: Floats,
    scores: Floats,
    baseline: str,
    baseline_scores: Floats,
    tolerance: float = 0,
    weights: Floats | None = None,
) -> Iterator[Finding]:
    """Warns about each target on which the model does not beat its ``baseline``."""
    if len(names) < 2:
        return
    errors = (
        np.sqrt(np.average((values - labels) ** 2, axis=0, weights=weights))
        for values in (scores, baseline_scores)
    )
    for name, rmse, baseline_rmse in zip(names, *errors, strict=True):
        if rmse > 0 and rmse >= baseline_rmse * (1 + tolerance):
            yield Finding(
                "weak-model",
                f"For target {name}, the model's rmse is {rmse:.4g}, versus "
                f"{baseline_rmse:.4g} for {baseline}. The gates pool all targets, so targets "
                "with large values dominate",
                "Put the labels on the same scale, or set Gates(each_output=0.02).",
                subject=name,
            )


def label_shift_remarks(
    labels: Floats, scores: Floats, weights: Floats | None = None
) -> Iterator[Finding]:
    """Warns if the model's RMSE is worse than predicting the mean test label.

    This is not a gate, because that mean is unknown at training time.
    """
    error, std = (
        np.sqrt(np.average((values - labels) ** 2, weights=weights))
        for values in (scores, np.average(labels, weights=weights))
    )
    if error > std > 0:
        yield Finding(
            "weak-model",
            f"The model's rmse ({error:.4g}) is worse than predicting the mean test label "
            f"({std:.4g}). The label may have shifted since the training period.",
        )


def noisy_metric_remarks(kind: str, labels: Floats) -> Iterator[Finding]:
    """Warns if a rare class or a single outlier makes the test metrics unreliable."""
    if kind == "probability":
        row_count = int(min((labels > 0.5).sum(), (labels <= 0.5).sum()))
        if 0 < row_count < _MIN_CLASS_ROWS:
            yield Finding(
                "few-test-rows",
                f"The minority class has only {row_count} test row(s), so all metrics are noisy.",
            )
    elif kind == "value":
        squares = (labels - np.median(labels)) ** 2
        if squares.max() > squares.sum() / 2:
            yield Finding(
                "few-test-rows",
                f"One test label accounts for {squares.max() / squares.sum():.0%} of the "
                "variance and dominates the rmse",
                'Fix the label if it is a placeholder, or use metric="mae".',
            )
