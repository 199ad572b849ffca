"""Margins of error by a delete-a-group jackknife (Kott, 2001), for gates, backtests and replays.

It works for any metric. Rows that depend on each other must be in one group.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np

from tondo.training.definition.metrics import AnyMetric
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Ints
from tondo.training.rows.frame_files import Mask
from tondo.training.scoring.metrics import Outcomes, measure, measured_output

GROUPS = 40
MIN_GROUPS = 5
"""With fewer groups, no interval is reported."""
AMPLE_ENTITIES = 30
"""Keys with fewer values, such as countries, are fixed categories rather than a sample."""


@dataclass(frozen=True, slots=True, eq=False)
class Predictions:
    """Labels and scores, together with the model's output type.

    ``output`` is the index of the only target or quantile to measure.
    """

    outcomes: Outcomes
    answer: Answer
    output: int | None = None

    def metric(self, metric: AnyMetric, rows: Ints | None = None) -> float | None:
        """Computes a metric on all rows, or on the given row indexes."""
        outcomes = self.outcomes if rows is None else self.outcomes.take(rows)
        return measure(metric, outcomes, self.answer, self.output)


@dataclass(frozen=True, slots=True, eq=False)
class Jackknife:
    """A statistic, and its value without each group (NaN if undefined)."""

    value: float
    replicates: Floats
    has_rows: Mask

    def __sub__(self, other: Jackknife) -> Jackknife:
        replicates = self.replicates - other.replicates
        return Jackknife(self.value - other.value, replicates, self.has_rows | other.has_rows)


def margin_of_error(replicates: Floats, level: float = 0.025, degrees: int | None = None) -> float:
    """Returns the deviation that chance exceeds with probability ``level``, on one side.

    It is infinite if the statistic is undefined without one of the groups. ``degrees`` of freedom
    default to those of equally large groups.
    """
    if not np.isfinite(replicates).all():
        return math.inf
    count = len(replicates) - 1
    return t_quantile(1 - level, degrees or count) * math.sqrt(count * float(np.var(replicates)))


def t_quantile(probability: float, degrees: int) -> float:
    """Returns a quantile of Student's t distribution."""
    from scipy.special import stdtrit  # here, so that commands start without SciPy

    return float(stdtrit(degrees, probability))


def jackknife(predictions: Predictions, metric: AnyMetric, groups: Ints) -> Jackknife | None:
    """Computes a metric with its replicates. Returns None if the metric is undefined."""
    value = predictions.metric(metric)
    if value is None or not math.isfinite(value):
        return None
    has_rows = np.bincount(groups, minlength=GROUPS) > 0
    outcomes, answer = measured_output(predictions.outcomes, predictions.answer, predictions.output)
    if (answer.kind, metric) == ("probability", "auc") and outcomes.weight is None:
        return Jackknife(
            value, _auc_replicates(outcomes.label, outcomes.score, groups, len(has_rows)), has_rows
        )
    replicates = np.full(len(has_rows), value)
    for group in np.flatnonzero(has_rows):
        other_rows = np.flatnonzero(groups != group)
        replicate = predictions.metric(metric, other_rows) if other_rows.size else None
        replicates[group] = np.nan if replicate is None else replicate
    return Jackknife(value, replicates, has_rows)


def _auc_replicates(label: Floats, score: Floats, groups: Ints, size: int) -> Floats:
    """Subtracts each group's pairs from the Mann–Whitney U, instead of sorting once per group."""
    order = np.argsort(score)
    score, groups, is_positive = score[order], groups[order], label[order] == 1
    positives, positive_groups = score[is_positive], groups[is_positive]
    negatives, negative_groups = score[~is_positive], groups[~is_positive]
    wins = _count_below(negatives, positives)
    losses = len(positives) - _count_below(positives, negatives)
    inner_wins = [
        _count_below(negatives[negative_groups == group], positives[positive_groups == group]).sum()
        for group in range(size)
    ]
    remaining_wins = (
        wins.sum()
        - np.bincount(positive_groups, wins, size)
        - np.bincount(negative_groups, losses, size)
        + inner_wins  # which were subtracted twice
    )
    pairs = (len(positives) - np.bincount(positive_groups, minlength=size)) * (
        len(negatives) - np.bincount(negative_groups, minlength=size)
    )
    return np.asarray(remaining_wins / np.where(pairs, pairs, np.nan))


def _count_below(sorted_values: Floats, limits: Floats) -> Floats:
    """Counts the values below each limit. A tie counts half."""
    below, up_to = sorted_values.searchsorted(limits), sorted_values.searchsorted(limits, "right")
    return np.asarray((below + up_to) / 2)
