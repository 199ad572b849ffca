"""The evaluation metrics for each model output type."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from tondo.training import scores
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Ints

HIGHER_IS_BETTER = frozenset(
    {"auc", "accuracy", "f1", "mrr", "ndcg", "precision", "recall", "recall_10", "recall_100"}
)
"""Metrics for which higher is better. For all others, lower is better."""


@dataclass(frozen=True, slots=True, eq=False)
class Outcomes:
    """The labels and predictions for a set of rows.

    ``label`` has shape (rows,), or (rows, targets) for multiple targets. Classes are indexes into
    the output's names, or -1 if the model has not seen them. ``group`` identifies the rows that
    were ranked together. For retrieval, ``score`` is the rank of the row's item among all items.
    """

    label: Floats
    score: Floats
    group: Ints | None = None

    @property
    def parts(self) -> Floats:
        """The scores as a 2D array of shape (rows, outputs), even for a single output."""
        return self.score.reshape(len(self.label), -1)

    def take(self, rows: npt.NDArray[Any]) -> Outcomes:
        """Returns the rows selected by an index array or a mask."""
        return Outcomes(
            self.label[rows], self.score[rows], None if self.group is None else self.group[rows]
        )


Measure = Callable[[Outcomes, Answer], float | None]


def _as_measure(formula: Callable[[Floats, Floats], float | None]) -> Measure:
    return lambda rows, answer: formula(rows.label, rows.score)


_REGRESSION_METRICS: dict[str, Measure] = {
    "rmse": _as_measure(scores.root_mean_squared_error),
    "mae": _as_measure(scores.mean_absolute_error),
}
MEASURES: Mapping[str, Mapping[str, Measure]] = {
    "probability": {
        "auc": _as_measure(scores.auc),
        "logloss": _as_measure(scores.log_loss),
        "brier": _as_measure(scores.brier),
        "calibration_error": lambda rows, answer: scores.calibration_error(
            scores.calibration(rows.label, rows.score)
        ),
    },
    "value": _REGRESSION_METRICS,
    "values": _REGRESSION_METRICS,
    "classes": {
        "logloss": _as_measure(scores.multiclass_log_loss),
        "accuracy": _as_measure(scores.accuracy),
        "f1": _as_measure(scores.macro_f1),
        "auc": _as_measure(scores.macro_auc),
    },
    "quantiles": {
        "pinball": lambda rows, answer: scores.pinball(rows.label, rows.parts, levels(answer)),
    },
    "ranking": {
        "ndcg": lambda rows, answer: scores.ndcg(rows.label, rows.score, rows.group),
    },
    "retrieval": {
        "recall_10": lambda rows, answer: scores.recall(rows.score, 10),
        "recall_100": lambda rows, answer: scores.recall(rows.score, 100),
        "mrr": lambda rows, answer: scores.reciprocal_rank(rows.score),
    },
    "embedding": {},
}
"""The metric functions by output type, then by name."""


def measure(rows: Outcomes, answer: Answer) -> dict[str, float | None]:
    """Computes all metrics for these rows, by name. An undefined metric is None.

    If any prediction is not finite, all metrics are NaN, even those based only on ranks.
    """
    if answer.kind != "retrieval" and not np.isfinite(rows.score).all():
        return dict.fromkeys(MEASURES[answer.kind], float("nan"))
    return {name: formula(rows, answer) for name, formula in MEASURES[answer.kind].items()}


def measure_parts(rows: Outcomes, answer: Answer) -> Iterator[tuple[str, str, float | None]]:
    """Yields (metric name, segment, value) for each class, target or quantile."""
    for index, name in enumerate(answer.names):
        if answer.kind == "classes":
            values = scores.precision_and_recall(rows.label, rows.score, index)
            yield from zip(("precision", "recall"), [f"class={name}"] * 2, values, strict=True)
        elif answer.kind == "quantiles":
            coverage = float(np.mean(rows.label <= rows.parts[:, index]))
            yield "coverage", f"quantile={name}", coverage
        else:
            for metric in _REGRESSION_METRICS:
                label = rows.label.reshape(len(rows.label), -1)[:, index]
                output_rows = Outcomes(label, rows.parts[:, index])
                yield metric, f"target={name}", _REGRESSION_METRICS[metric](output_rows, answer)


def levels(answer: Answer) -> Floats:
    """Returns the levels of a quantile output."""
    return np.array([float(name) for name in answer.names])
