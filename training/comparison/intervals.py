"""Paired confidence intervals from sums per group, by a delete-a-group jackknife.

Rows are hashed into groups once for each entity key, so that the rows of an entity stay together.
The widest of the resulting intervals is reported.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence

import numpy as np

from tondo.training.comparison.results import OutcomeResult, ReplayMetric
from tondo.training.definition.metrics import is_higher_better
from tondo.training.package.arrays import Floats, Ints
from tondo.training.scoring.jackknife import AMPLE_ENTITIES, MIN_GROUPS, margin_of_error

GROUPS = 256
_ROUNDING = 1e-12
Formula = Callable[[Floats], Floats]
"""Computes a metric from the sums in the last axis."""


def ratio(sums: Floats) -> Floats:
    """Divides the first sum by the second."""
    return sums[..., 0] / sums[..., 1]


def sum_by_group(groups: Sequence[Ints], weights: Floats | None, size: int = GROUPS) -> Floats:
    """Returns the sums of ``weights``, or the row counts, with the shape (keys, groups)."""
    return np.array([np.bincount(codes, weights, size) for codes in groups], np.float64)


def choose_groupings(group_sizes: Floats) -> list[int]:
    """Returns the groupings to compute intervals from: those by key, or else 0, for single rows.

    Next to a key with many values, one with few, such as a region, is a category and not a sample.
    Grouping by it would let a candidate pass that breaks a whole region.
    """
    counts = np.count_nonzero(group_sizes[1:], axis=1)
    minimum = AMPLE_ENTITIES if counts.max(initial=0) >= AMPLE_ENTITIES else MIN_GROUPS
    return [index for index, count in enumerate(counts, 1) if count >= minimum] or [0]


def compare_sums(
    metric: str, before: Floats, after: Floats, formula: Formula = ratio
) -> ReplayMetric | None:
    """Compares two sides' sums of the shape (keys, groups, sums). Returns None if undefined."""
    old_total, new_total = before[0].sum(axis=0), after[0].sum(axis=0)
    with np.errstate(invalid="ignore", divide="ignore"):
        old, new = float(formula(old_total)), float(formula(new_total))
        differences = formula(new_total - after) - formula(old_total - before)
    if not math.isfinite(new - old):
        return None
    is_used = np.asarray(before.any(axis=2) | after.any(axis=2))
    replicates = (values[mask] for values, mask in zip(differences, is_used, strict=True))
    return paired_metric(metric, old, new, replicates)


def paired_metric(
    metric: str, before: float, after: float, replicates: Iterable[Floats]
) -> ReplayMetric:
    """Builds a result from each key's replicates: the differences with one group omitted."""
    difference, rounding = after - before, _ROUNDING * max(abs(before), abs(after))
    margins = [margin_of_error(values) for values in replicates if len(values) >= MIN_GROUPS]
    margin = max(margins, default=math.inf)
    result: OutcomeResult = "unclear"
    if abs(difference) > margin + rounding:
        result = "better" if (difference > 0) == (is_higher_better(metric)) else "worse"
    elif abs(difference) <= rounding and max(margins, default=0.0) <= rounding * GROUPS:
        result, difference, margin = "same", 0.0, 0.0
    return {
        "metric": metric,
        "before": before,
        "after": after,
        "difference": difference,
        "low": difference - margin if margin < math.inf else None,
        "high": difference + margin if margin < math.inf else None,
        "result": result,
    }
