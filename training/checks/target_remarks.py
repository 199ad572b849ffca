"""Warns about problems that an aggregate metric hides: weak targets, label shift and outliers."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from tondo.features.findings import Finding
from tondo.training.definition.kinds import OUTPUT_KINDS
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.scoring.metrics import Outcomes, measure

CHAMPION_TOLERANCE = 0.05
"""The fraction by which a target's loss may exceed the champion's without a warning."""
_MIN_CLASS_ROWS = 10


def weak_target_remarks(
    rows: Outcomes, answer: Answer, baseline: str, baseline_scores: Floats, tolerance: float = 0
) -> Iterator[Finding]:
    """Warns about each target on which the model does not beat its ``baseline``."""
    if len(answer.names) < 2:
        return
    reason = "The gates pool all targets, so targets with large values dominate"
    hint = "Put the labels on the same scale, or set Gates(each_output=0.02)."
    if answer.kinds:
        reason = f"The model's overall metrics are those of {answer.names[0]}, its first output"
        hint = "Give this output more weight in the loss, or set Gates(each_output=0.02)."
    baseline_rows = rows.with_scores(np.broadcast_to(baseline_scores, rows.score.shape))
    for index in range(1 if answer.kinds else 0, len(answer.names)):
        name, kind = answer.names[index], OUTPUT_KINDS[answer.output(index).kind]
        metric = kind.loss or kind.metrics[0]
        loss, baseline_loss = (
            measure(metric, each, answer, index) for each in (rows, baseline_rows)
        )
        if loss and baseline_loss is not None and loss >= baseline_loss * (1 + tolerance):
            yield Finding(
                "weak-model",
                f"For target {name}, the model's {metric} is {loss:.4g}, versus "
                f"{baseline_loss:.4g} for {baseline}. {reason}",
                hint,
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
