"""The evaluation metrics for each model output type."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import numpy.typing as npt

from tondo.training.definition.metric_names import NamesWithTopK, parse_top_k
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Ints
from tondo.training.rows.frame_files import Mask
from tondo.training.rows.groups import list_ranks
from tondo.training.scoring import list_scores, scores

HIGHER_IS_BETTER = NamesWithTopK(
    {"auc", "accuracy", "f1", "mrr", "ndcg", "precision", "recall", "recall_10", "recall_100"}
    | {"exact_match"}
)
"""Metrics for which higher is better. For all others, lower is better."""


@dataclass(frozen=True, slots=True, eq=False)
class Outcomes:
    """The labels and predictions for a set of rows.

    ``label`` has shape (rows,), or (rows, targets) for multiple targets. Classes are indexes into
    the output's names, or negative if the model has not seen them. ``group`` identifies the rows
    that were ranked together. For retrieval, ``score`` is the rank of the row's item among all
    items, or its best and worst rank among ties. If ``entity`` is set, rows with the same value
    depend on each other, and intervals resample them together. With candidates, ``rank`` is
    the row's position in its list from 0, or infinity if it was not retrieved.
    """

    label: Floats
    score: Floats
    group: Ints | None = None
    entity: Ints | None = None
    rank: Floats | None = None

    def listing(self, is_retrieved: Mask | None) -> Outcomes:
        """Adds the ranks among the retrieved rows, if the model has candidates."""
        if is_retrieved is None or self.group is None:
            return self
        return replace(self, rank=list_ranks(self.group, self.score, is_retrieved))

    def with_scores(self, score: Floats) -> Outcomes:
        """Returns the same rows with other scores."""
        rows = replace(self, score=score)
        return rows if self.rank is None else rows.listing(np.isfinite(self.rank))

    @property
    def parts(self) -> Floats:
        """The scores as a 2D array of shape (rows, outputs), even for a single output."""
        return self.score.reshape(len(self.label), -1)

    def take(self, rows: npt.NDArray[Any]) -> Outcomes:
        """Returns the rows selected by an index array or a mask."""
        return Outcomes(
            self.label[rows],
            self.score[rows],
            None if self.group is None else self.group[rows],
            None if self.entity is None else self.entity[rows],
            None if self.rank is None else self.rank[rows],
        )


def segment_outcomes(rows: Outcomes, answer: Answer, indexes: Ints) -> Outcomes:
    """Returns the rows on which a segment is measured.

    A ranked item still competes with its whole group, but only the segment's items are relevant.
    """
    if answer.kind != "ranking" or rows.group is None:
        return rows.take(indexes)
    label = np.zeros_like(rows.label)
    label[indexes] = rows.label[indexes]
    return replace(rows, label=label).take(np.isin(rows.group, rows.group[indexes]))


MetricFunction = Callable[[Outcomes, Answer], float | None]


def _as_metric_function(formula: Callable[[Floats, Floats], float | None]) -> MetricFunction:
    return lambda rows, answer: formula(rows.label, rows.score)


class _RankedMetrics(dict[str, MetricFunction]):
    """Metric functions by name. Indexing also finds precision and recall at any k."""

    def __missing__(self, name: str) -> MetricFunction:
        if (top_k := parse_top_k(name)) is None:
            raise KeyError(name)
        return lambda rows, answer: _top_k_metric(rows, answer, *top_k)


def _top_k_metric(rows: Outcomes, answer: Answer, measure: str, k: int) -> float | None:
    if answer.kind == "retrieval":  # each query has one relevant item
        recall = scores.recall(rows.score, k)
        precision = None if recall is None else recall / k
    elif rows.rank is not None and rows.group is not None:
        precision, recall = list_scores.precision_and_recall(rows.label, rows.rank, rows.group, k)
    else:
        precision, recall = scores.precision_and_recall_at(rows.label, rows.score, rows.group, k)
    return recall if measure == "recall" else precision


def _ndcg(rows: Outcomes, answer: Answer) -> float | None:
    if rows.rank is not None and rows.group is not None:
        return list_scores.ndcg(rows.label, rows.rank, rows.group)
    return scores.ndcg(rows.label, rows.score, rows.group)


_REGRESSION_METRICS: dict[str, MetricFunction] = {
    "rmse": _as_metric_function(scores.root_mean_squared_error),
    "mae": _as_metric_function(scores.mean_absolute_error),
}
METRIC_FUNCTIONS: Mapping[str, Mapping[str, MetricFunction]] = {
    "probability": {
        "auc": _as_metric_function(scores.auc),
        "logloss": _as_metric_function(scores.log_loss),
        "brier": _as_metric_function(scores.brier),
        "calibration_error": lambda rows, answer: scores.calibration_error(
            scores.calibration(rows.label, rows.score)
        ),
    },
    "value": _REGRESSION_METRICS,
    "values": _REGRESSION_METRICS,
    "classes": {
        "logloss": _as_metric_function(scores.multiclass_log_loss),
        "accuracy": _as_metric_function(scores.accuracy),
        "f1": _as_metric_function(scores.macro_f1),
        "auc": _as_metric_function(scores.macro_auc),
    },
    "quantiles": {
        "pinball": lambda rows, answer: scores.pinball(
            rows.label, rows.parts, quantile_levels(answer)
        ),
    },
    "ranking": _RankedMetrics(ndcg=_ndcg),
    "retrieval": _RankedMetrics(
        recall_10=lambda rows, answer: scores.recall(rows.score, 10),
        recall_100=lambda rows, answer: scores.recall(rows.score, 100),
        mrr=lambda rows, answer: scores.reciprocal_rank(rows.score),
    ),
    "embedding": {},
}
"""The metric functions by output type, then by name."""


def compute_metrics(
    rows: Outcomes, answer: Answer, top_k_metrics: Iterable[str] = ()
) -> dict[str, float | None]:
    """Computes the standard metrics and ``top_k_metrics`` by name. An undefined metric is None.

    If any prediction is not finite, all metrics are NaN, even those based only on ranks.
    """
    functions = METRIC_FUNCTIONS[answer.kind]
    names = dict.fromkeys([*functions, *top_k_metrics])
    if answer.kind != "retrieval" and not np.isfinite(rows.score).all():
        return dict.fromkeys(names, float("nan"))
    return {name: functions[name](rows, answer) for name in names}


def compute_per_output_metrics(
    rows: Outcomes, answer: Answer
) -> Iterator[tuple[str, str, float | None]]:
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


def quantile_levels(answer: Answer) -> Floats:
    """Returns the levels of a quantile output."""
    return np.array([float(name) for name in answer.names])
