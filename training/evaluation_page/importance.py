"""Measures feature importance by tree gain, permutation and SHAP values."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

import numpy as np

from tondo.features.values.distinct import sorted_distinct
from tondo.training.definition.metrics import AnyMetric
from tondo.training.evaluation_page.results import FeatureImportance
from tondo.training.head_start import result_of
from tondo.training.package import Package, Runtime
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.contributions import (
    column_slices,
    compute_contributions,
    feature_names,
    gain_fractions,
)
from tondo.training.package.runtimes.trees import RankedTrees, TreesRuntime
from tondo.training.scoring.metrics import Outcomes, measure
from tondo.training.scoring.paired import metric_improvement

_SHUFFLE_COUNT = 3
_MAX_ROWS, _MIN_ROWS, _SHAP_ROWS = 5_000, 200, 500
_TIME_BUDGET_S = 10.0
"""The time budget for permutation importance. Slow models use fewer rows or are skipped."""
_MIN_CORRELATION = 0.3
"""The minimum correlation between a feature and its SHAP values to report a direction."""


def feature_importances(
    package: Package, runtime: Runtime, matrix: Matrix, rows: Outcomes, metric: AnyMetric
) -> list[FeatureImportance]:
    """Returns the importance of each model column; a measure is None if it is unavailable.

    ``gain`` is the column's fraction of the total tree gain. ``permutation`` is how much worse the
    metric gets when its values are shuffled. ``shap`` is its mean absolute contribution, and
    ``direction`` says whether higher values raise the score.
    """
    columns = column_slices(package)
    losses = permutation_importances(
        package.manifest.answer, runtime, matrix, rows, metric, columns
    )
    tree_gains, shap, directions = result_of(tree_importances, package, matrix)
    feature_rows = zip(feature_names(package), tree_gains, losses, shap, directions, strict=True)
    return [
        {"name": name, "gain": gain, "permutation": loss, "shap": effect, "direction": direction}
        for name, gain, loss, effect, direction in feature_rows
    ]


def permutation_importances(
    answer: Answer,
    runtime: Runtime,
    matrix: Matrix,
    rows: Outcomes,
    metric: AnyMetric,
    columns: Sequence[slice],
) -> Sequence[float | None]:
    """Returns each column's permutation importance, or None if it cannot be measured."""
    rng = np.random.default_rng(0)
    count = _sample_size(runtime, matrix, len(columns))
    empty_result = [None] * len(columns)
    if not count:
        return empty_result
    indexes = _sample_indexes(rows, count, rng)
    sample, outcomes = matrix[indexes], rows.take(indexes)
    base_score = measure(metric, outcomes.with_scores(runtime.predict(sample)), answer)
    if base_score is None:
        return empty_result
    importances: list[float | None] = []
    for column in columns:
        permuted_rows, losses = sample.copy(), []
        for _ in range(_SHUFFLE_COUNT):
            permuted_rows[:, column] = sample[rng.permutation(len(sample)), column]
            scores = runtime.predict(permuted_rows)
            if (value := measure(metric, outcomes.with_scores(scores), answer)) is not None:
                losses.append(metric_improvement(metric, base_score, value))
        importances.append(float(np.mean(losses)) if losses else None)
    return importances


def _sample_indexes(rows: Outcomes, count: int, rng: np.random.Generator) -> Any:
    """Returns the indexes of a random sample of rows, keeping ranking groups together."""
    row_count = len(rows.label)
    if rows.group is None:
        return np.sort(rng.permutation(row_count)[:count])
    groups = rng.permutation(sorted_distinct(rows.group))
    return np.flatnonzero(np.isin(rows.group, groups[: max(1, len(groups) * count // row_count)]))


def _sample_size(runtime: Runtime, matrix: Matrix, column_count: int) -> int:
    """Returns the sample size that fits the time budget, or 0 if it is too small to be useful."""
    sample = matrix[:_MIN_ROWS]
    # Trees run on this thread, and a wait for another thread must not shrink their sample.
    clock = (
        time.thread_time if isinstance(runtime, RankedTrees | TreesRuntime) else time.perf_counter
    )
    start_time = clock()
    runtime.predict(sample)
    seconds_per_row = max(clock() - start_time, 1e-9) / len(sample)
    count = min(
        len(matrix),
        _MAX_ROWS,
        int(_TIME_BUDGET_S / (seconds_per_row * column_count * _SHUFFLE_COUNT)),
    )
    return count if count >= min(_MIN_ROWS, len(matrix)) else 0


def tree_importances(
    package: Package, matrix: Matrix
) -> tuple[Sequence[float | None], Sequence[float | None], Sequence[str]]:
    """Returns gains, SHAP values and effect directions. Only tree models are supported."""
    tree_gains, columns = gain_fractions(package, matrix.shape[1]), column_slices(package)
    if tree_gains is None:
        return [None] * len(columns), [None] * len(columns), [""] * len(columns)
    sample = matrix[sorted_distinct(np.linspace(0, len(matrix) - 1, _SHAP_ROWS).astype(int))]
    values = compute_contributions(package, package.shared_runtime(), sample).values
    shap = np.abs(values).mean(axis=(0, 1))
    directions = [
        _effect_direction(sample[:, span], values[:, 0, k])
        if values.shape[1] == 1 and column.length is None and column.categories is None
        else ""
        for k, (span, column) in enumerate(zip(columns, package.manifest.columns, strict=True))
    ]
    return [float(tree_gains[span].sum()) for span in columns], shap.tolist(), directions


def _effect_direction(values: Matrix, effects: Floats) -> str:
    column = values[:, 0].astype(np.float64)
    is_present = ~np.isnan(column)
    if not is_present.any() or np.ptp(column[is_present]) == 0 or np.ptp(effects[is_present]) == 0:
        return ""
    correlation = float(np.corrcoef(column[is_present], effects[is_present])[0, 1])
    if abs(correlation) < _MIN_CORRELATION:
        return "mixed"
    return "raises" if correlation > 0 else "lowers"
