"""Computes precision, recall and cost at different decision thresholds."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from tondo.features.values.distinct import sorted_distinct
from tondo.training.package.arrays import Floats

_GRID_SIZE = 120
_FLAGGED_FRACTIONS = (0.001, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.3, 0.5, 1.0)
COST_RATIOS = (1, 2, 5, 10, 20, 50, 100)
"""The false negative to false positive cost ratios shown on the evaluation page."""


@dataclass(frozen=True, slots=True)
class Costs:
    """The costs of a false positive and a false negative, in the same unit."""

    false_alarm: float = 1.0
    miss: float = 1.0


def threshold_points(label: Floats, score: Floats) -> list[list[float | None]]:
    """Returns thresholds in descending order, with their true and false positive counts.

    The first threshold is None, which flags no rows. Points are denser where few rows are flagged,
    because the cost is often lowest there.
    """
    order = np.argsort(-score, kind="stable")
    sorted_scores, is_positive = score[order], label[order] == 1
    tie_ends = np.append(np.flatnonzero(np.diff(sorted_scores)), len(sorted_scores) - 1)
    grids = [np.linspace(0, 1, _GRID_SIZE), np.geomspace(1 / len(tie_ends), 1, _GRID_SIZE)]
    indexes = sorted_distinct(np.rint(np.concatenate(grids) * (len(tie_ends) - 1)).astype(int))
    cutoffs = tie_ends[indexes]
    points = np.stack(
        [sorted_scores[cutoffs], np.cumsum(is_positive)[cutoffs], np.cumsum(~is_positive)[cutoffs]],
        axis=1,
    )
    return [[None, 0.0, 0.0], *points.tolist()]


def threshold_table(points: Sequence[Sequence[float]], costs: Costs) -> list[dict[str, Any]]:
    """Returns metrics for a selection of thresholds, marking the cheapest with ``is_best``."""
    rows = [_threshold_metrics(point, points[-1], costs) for point in points]
    best_index = min(range(len(rows)), key=lambda index: rows[index]["cost"])
    flag_rates = np.array([row["flagged"] for row in rows])
    indexes = {
        best_index,
        *(int(np.abs(flag_rates - fraction).argmin()) for fraction in _FLAGGED_FRACTIONS),
    } - {0}
    if best_index == 0:
        indexes.add(0)
    return [{**rows[index], "is_best": index == best_index} for index in sorted(indexes)]


def best_thresholds_by_ratio(points: Sequence[Sequence[float]]) -> list[dict[str, Any]]:
    """Returns the cheapest threshold for each cost ratio in ``COST_RATIOS``."""
    best_rows = []
    for ratio in COST_RATIOS:
        rows = [_threshold_metrics(point, points[-1], Costs(1.0, ratio)) for point in points]
        best_rows.append({"ratio": ratio, **min(rows, key=lambda row: float(row["cost"]))})
    return best_rows


def _threshold_metrics(
    point: Sequence[float], totals: Sequence[float], costs: Costs
) -> dict[str, Any]:
    threshold, true_positives, false_positives = point
    _, positives, negatives = totals
    rows = positives + negatives
    false_negatives = positives - true_positives
    return {
        "threshold": threshold,
        "flagged": (true_positives + false_positives) / rows,
        "precision": true_positives / (true_positives + false_positives)
        if true_positives + false_positives
        else None,
        "recall": true_positives / positives if positives else None,
        "false_alarms": false_positives / rows,
        "misses": false_negatives / rows,
        "cost": (false_positives * costs.false_alarm + false_negatives * costs.miss) / rows,
    }
