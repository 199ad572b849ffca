"""Feature importance to a model: by its trees, by doing without it, and row by row."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

import numpy as np

from tondo.training.evaluation_page.results import FeatureImportance
from tondo.training.metrics import MEASURES, RISING, Outcomes
from tondo.training.package import Package, Runtime
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.contributions import (
    contributions,
    feature_names,
    gains,
    inputs_of,
)

_SHUFFLES = 3
_MOST_ROWS, _LEAST_ROWS, _SHAP_ROWS = 5_000, 200, 500
_SECONDS = 10.0
"""The time for all shuffles; slower models are measured on fewer rows, or not at all."""
_CLEAR = 0.3
"""The least correlation of a feature with its contributions that is called a direction."""


def worth(
    package: Package, runtime: Runtime, matrix: Matrix, rows: Outcomes, metric: str
) -> list[FeatureImportance]:
    """For each column of the model: ``gain``, ``permutation`` and ``shap``, None if unknown.

    ``gain`` is its share in what all splits have gained. ``permutation`` is how much worse the
    metric becomes if the column's values are shuffled among the rows. ``shap`` is its mean
    contribution without sign, and ``direction`` says whether higher values raise the score.
    """
    columns = inputs_of(package)
    lost = shuffled(package.manifest.answer, runtime, matrix, rows, metric, columns)
    gained, shap, directions = _of_trees(package, runtime, matrix, columns)
    parts = zip(feature_names(package), gained, lost, shap, directions, strict=True)
    return [
        {"name": name, "gain": gain, "permutation": loss, "shap": effect, "direction": direction}
        for name, gain, loss, effect, direction in parts
    ]


def shuffled(
    answer: Answer,
    runtime: Runtime,
    matrix: Matrix,
    rows: Outcomes,
    metric: str,
    columns: Sequence[slice],
) -> Sequence[float | None]:
    """How much worse the metric becomes if a column's values are shuffled, None if unknown."""
    formula, random = MEASURES[answer.kind].get(metric), np.random.default_rng(0)
    count = _affordable(runtime, matrix, len(columns))
    unknown = [None] * len(columns)
    if formula is None or not count:
        return unknown
    chosen = _some(rows, count, random)
    some, outcomes = matrix[chosen], rows.take(chosen)
    before = formula(Outcomes(outcomes.label, runtime.predict(some), outcomes.group), answer)
    if before is None:
        return unknown
    worse: list[float | None] = []
    for column in columns:
        mixed, losses = some.copy(), []
        for _ in range(_SHUFFLES):
            mixed[:, column] = some[random.permutation(len(some)), column]
            after = formula(
                Outcomes(outcomes.label, runtime.predict(mixed), outcomes.group), answer
            )
            losses.append(before - (after or 0.0) if metric in RISING else (after or 0.0) - before)
        worse.append(float(np.mean(losses)))
    return worse


def _some(rows: Outcomes, count: int, random: np.random.Generator) -> Any:
    """The places of some rows; those of a ranking with all others of their group."""
    total = len(rows.label)
    if rows.group is None:
        return np.sort(random.permutation(total)[:count])
    groups = random.permutation(np.unique(rows.group))
    return np.flatnonzero(np.isin(rows.group, groups[: max(1, len(groups) * count // total)]))


def _affordable(runtime: Runtime, matrix: Matrix, columns: int) -> int:
    """How many rows can be scored again for each column; 0 if they would say nothing."""
    sample = matrix[:_LEAST_ROWS]
    started = time.perf_counter()
    runtime.predict(sample)
    seconds = (time.perf_counter() - started) / len(sample)
    count = min(len(matrix), _MOST_ROWS, int(_SECONDS / (seconds * columns * _SHUFFLES)))
    return count if count >= min(_LEAST_ROWS, len(matrix)) else 0


def _of_trees(
    package: Package, runtime: Runtime, matrix: Matrix, columns: Sequence[slice]
) -> tuple[Sequence[float | None], Sequence[float | None], Sequence[str]]:
    """Gains, SHAP values and directions, which only trees have in a reasonable time."""
    gained = gains(package, matrix.shape[1])
    if gained is None:
        return [None] * len(columns), [None] * len(columns), [""] * len(columns)
    some = matrix[np.unique(np.linspace(0, len(matrix) - 1, _SHAP_ROWS).astype(int))]
    values = contributions(package, runtime, some).values
    shap = np.abs(values).mean(axis=(0, 1))
    ways = [
        _direction(some[:, place], values[:, 0, k])
        if values.shape[1] == 1 and column.length is None and column.categories is None
        else ""
        for k, (place, column) in enumerate(zip(columns, package.manifest.columns, strict=True))
    ]
    return [float(gained[place].sum()) for place in columns], shap.tolist(), ways


def _direction(values: Matrix, effects: Floats) -> str:
    column = values[:, 0].astype(np.float64)
    known = ~np.isnan(column)
    if not known.any() or np.ptp(column[known]) == 0 or np.ptp(effects[known]) == 0:
        return ""
    together = float(np.corrcoef(column[known], effects[known])[0, 1])
    if abs(together) < _CLEAR:
        return "mixed"
    return "raises" if together > 0 else "lowers"
