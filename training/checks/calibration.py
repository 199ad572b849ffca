"""Warns about poorly calibrated probabilities."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from tondo.features.findings import Finding
from tondo.features.values.distinct import sorted_distinct
from tondo.training.package.arrays import Floats

_Z_THRESHOLD = 3
_MAX_RELATIVE_BIAS = 0.5
"""The smallest bias to report, as a fraction of the rarer outcome's rate."""
_MIN_PROBABILITY = 1e-7
_CALIBRATION_HINT = (
    "Use the scores only for ranking, or check for class weights, sampling, overfitting, or a "
    "change in the base rate since the training period."
)


def calibration_remarks(
    labels: Floats, scores: Floats, weights: Floats | None = None
) -> Iterator[Finding]:
    """Yields a warning if test scores are biased, or have a higher log loss than a constant.

    ``scores`` has shape (rows,) or (rows, classes). ``labels`` contains class indexes.
    """
    weights = np.ones(len(labels)) if weights is None else weights
    is_used = (labels >= 0) & (weights > 0)
    labels, scores, weights = labels[is_used], scores[is_used], weights[is_used]
    if len(sorted_distinct(labels)) < 2:
        return
    weights = weights / weights.mean()
    if scores.ndim == 1:
        rate, mean = (weights * labels).mean(), (weights * scores).mean()
        has_large_bias = abs(mean - rate) > _MAX_RELATIVE_BIAS * min(rate, 1 - rate)
        if has_large_bias and _is_significantly_positive(
            weights * (scores - labels) * np.sign(mean - rate)
        ):
            yield Finding(
                "calibration",
                f"The predicted probabilities average {mean:.3g}, but the positive rate in "
                f"the test set is {rate:.3g}",
                _CALIBRATION_HINT,
            )
            return
        scores, labels = np.column_stack([1 - scores, scores]), labels.round()
    classes = labels.astype(np.int64)
    losses = -weights * np.log(
        np.maximum(scores[np.arange(len(classes)), classes], _MIN_PROBABILITY)
    )
    baseline_losses = -weights * np.log(np.bincount(classes, weights)[classes] / len(classes))
    if _is_significantly_positive(losses - baseline_losses):
        yield Finding(
            "calibration",
            f"The predicted probabilities have a log loss of {losses.mean():.4f}, worse than "
            f"a constant prediction ({baseline_losses.mean():.4f})",
            _CALIBRATION_HINT,
        )


def _is_significantly_positive(values: Floats) -> bool:
    """Returns whether the mean is significantly above zero."""
    return bool(values.mean() > _Z_THRESHOLD * values.std() / np.sqrt(len(values)))
