"""Confidence intervals for metrics, their differences, and their means over periods.

They come from a delete-a-group jackknife (Kott, 2001). An entity is in the same group in every
period, so the replicates of different periods and models can simply be added and subtracted.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.offline.buckets import assign_buckets
from tondo.training.backtest.results import BacktestEstimate
from tondo.training.canvas import CanvasModel
from tondo.training.frame_files import Mask
from tondo.training.package.arrays import Floats, Ints
from tondo.training.paired import Predictions, t_quantile

GROUPS = 40
_MIN_GROUPS = 5
_MIN_ENTITIES = 30
"""Keys with fewer values, such as countries, are fixed categories rather than a sample."""


@dataclass(frozen=True, slots=True, eq=False)
class Jackknife:
    """A statistic, and its value without each group (NaN if undefined)."""

    value: float
    replicates: Floats
    has_rows: Mask

    def __sub__(self, other: Jackknife) -> Jackknife:
        replicates = self.replicates - other.replicates
        return Jackknife(self.value - other.value, replicates, self.has_rows | other.has_rows)

    def estimate(self, minimum: float = -math.inf, maximum: float = math.inf) -> BacktestEstimate:
        """Returns the value with its 95% interval, clipped to the statistic's range."""
        replicates = self.replicates[self.has_rows]
        if len(replicates) < _MIN_GROUPS or not np.isfinite(replicates).all():
            return {"value": self.value, "low": None, "high": None}
        degrees = len(replicates) - 1
        margin = t_quantile(0.975, degrees) * math.sqrt(degrees * float(np.var(replicates)))
        low, high = max(self.value - margin, minimum), min(self.value + margin, maximum)
        return {"value": self.value, "low": low, "high": high}


def entity_columns(model: CanvasModel, keys: Sequence[str], rows: pa.Table) -> tuple[str, ...]:
    """Returns the columns that identify correlated rows; empty if there are none.

    Of several ``keys``, the coarsest is the safest: a customer's group includes their sessions.
    """
    if model.spine.group:
        return (model.spine.group,)
    if model.spine.entity_columns:
        return tuple(model.spine.entity_columns)
    counts = {name: pc.count_distinct(rows[name]).as_py() for name in (*keys, *model.split.columns)}
    for minimum in (_MIN_ENTITIES, 2 * _MIN_GROUPS):
        if names := [name for name, count in counts.items() if count >= minimum]:
            return (min(names, key=counts.__getitem__),)
    return ()


def assign_groups(rows: pa.Table, columns: Sequence[str]) -> Ints:
    """Assigns time-ordered rows to groups by entity, or by time span if they have no entity."""
    spans: Ints = np.arange(rows.num_rows) * GROUPS // rows.num_rows
    if not columns:
        return spans
    is_anonymous = np.logical_or.reduce([rows[name].is_null().to_numpy() for name in columns])
    return np.where(is_anonymous, spans, assign_buckets(rows.select(columns), 2**31 - 1) % GROUPS)


def jackknife(predictions: Predictions, metric: str, groups: Ints) -> Jackknife | None:
    """Computes a metric with its replicates. Returns None if the metric is undefined."""
    value = predictions.metric(metric)
    if value is None or not math.isfinite(value):
        return None
    has_rows = np.bincount(groups, minlength=GROUPS) > 0
    if (predictions.answer.kind, metric) == ("probability", "auc"):
        outcomes = predictions.outcomes
        return Jackknife(value, _auc_replicates(outcomes.label, outcomes.score, groups), has_rows)
    replicates = np.full(GROUPS, value)
    for group in np.flatnonzero(has_rows):
        other_rows = np.flatnonzero(groups != group)
        replicate = predictions.metric(metric, other_rows) if other_rows.size else None
        replicates[group] = np.nan if replicate is None else replicate
    return Jackknife(value, replicates, has_rows)


def weighted_mean(parts: Sequence[Jackknife], weights: Sequence[int]) -> Jackknife:
    """Averages statistics. A replicate skips the parts that are undefined without its group."""
    value = float(np.average([part.value for part in parts], weights=weights))
    replicates = np.array([part.replicates for part in parts])
    column = np.array(weights)[:, None]
    with np.errstate(invalid="ignore"):
        means = np.nansum(replicates * column, 0) / (~np.isnan(replicates) * column).sum(0)
    return Jackknife(value, means, np.logical_or.reduce([part.has_rows for part in parts]))


def _auc_replicates(label: Floats, score: Floats, groups: Ints) -> Floats:
    """Subtracts each group's pairs from the Mann–Whitney U, instead of sorting once per group."""
    order = np.argsort(score)
    score, groups, is_positive = score[order], groups[order], label[order] == 1
    positives, positive_groups = score[is_positive], groups[is_positive]
    negatives, negative_groups = score[~is_positive], groups[~is_positive]
    wins = _count_below(negatives, positives)
    losses = len(positives) - _count_below(positives, negatives)
    inner_wins = [
        _count_below(negatives[negative_groups == group], positives[positive_groups == group]).sum()
        for group in range(GROUPS)
    ]
    remaining_wins = (
        wins.sum()
        - np.bincount(positive_groups, wins, GROUPS)
        - np.bincount(negative_groups, losses, GROUPS)
        + inner_wins  # which were subtracted twice
    )
    pairs = (len(positives) - np.bincount(positive_groups, minlength=GROUPS)) * (
        len(negatives) - np.bincount(negative_groups, minlength=GROUPS)
    )
    return np.asarray(remaining_wins / np.where(pairs, pairs, np.nan))


def _count_below(sorted_values: Floats, limits: Floats) -> Floats:
    """Counts the values below each limit. A tie counts half."""
    below, up_to = sorted_values.searchsorted(limits), sorted_values.searchsorted(limits, "right")
    return np.asarray((below + up_to) / 2)
