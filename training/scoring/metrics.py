"""The evaluation metrics for each model output type."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import numpy.typing as npt

from tondo.training.definition.metric_names import parse_top_k
from tondo.training.definition.metrics import AnyMetric, Metric
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Ints
from tondo.training.rows.frame_files import Mask
from tondo.training.rows.groups import list_ranks
from tondo.training.scoring import list_scores, scores
from tondo.training.scoring.custom_metrics import compute_value, row_values


@dataclass(frozen=True, slots=True, eq=False)
class Outcomes:
    """The labels and predictions for a set of rows.

    ``label`` has shape (rows,), or (rows, targets) for multiple targets. Classes are indexes into
    the output's names, or negative if the model has not seen them. ``group`` identifies the rows
    that were ranked together. For retrieval, ``score`` is the rank of the row's item among all
    items, or its best and worst rank among ties. If ``entity`` is set, rows with the same value
    depend on each other, and intervals resample them together. With candidates, ``rank`` is
    the row's position in its list from 0, or infinity if it was not retrieved.
    ``weight`` says how much each row counts.
    """

    label: Floats
    score: Floats
    group: Ints | None = None
    entity: Ints | None = None
    rank: Floats | None = None
    weight: Floats | None = None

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
            None if self.weight is None else self.weight[rows],
        )


def single_output(rows: Outcomes, answer: Answer, index: int) -> tuple[Outcomes, Answer]:
    """Returns one target or quantile, as if the model predicted nothing else."""
    label = rows.label[:, index] if rows.label.ndim > 1 else rows.label
    score = rows.score[:, index] if rows.score.ndim > 1 else rows.score
    return replace(rows, label=label, score=score), answer.output(index)


def measured_output(
    rows: Outcomes, answer: Answer, output: int | None = None
) -> tuple[Outcomes, Answer]:
    """Returns what a built-in metric measures: ``output``, or else all outputs of one kind.

    No number can pool different kinds, so their first output stands for the model.
    """
    if answer.kinds or (output is not None and not answer.is_single):
        return single_output(rows, answer, output or 0)
    return rows, answer


def segment_outcomes(rows: Outcomes, answer: Answer, indexes: Ints) -> Outcomes:
    """Returns the rows on which a segment is measured.

    A ranked item still competes with its whole group, but only the segment's items are relevant.
    """
    if answer.kind != "ranking" or rows.group is None:
        return rows.take(indexes)
    label = np.zeros_like(rows.label)
    label[indexes] = rows.label[indexes]
    return replace(rows, label=label).take(segment_members(rows, answer, indexes))


def segment_members(rows: Outcomes, answer: Answer, indexes: Ints) -> Ints:
    """Returns the indexes of the ``segment_outcomes``."""
    if answer.kind != "ranking" or rows.group is None:
        return indexes
    return np.flatnonzero(np.isin(rows.group, rows.group[indexes]))


MetricFunction = Callable[[Outcomes, Answer], float | None]


def _as_metric_function(
    formula: Callable[[Floats, Floats, Floats | None], float | None],
) -> MetricFunction:
    return lambda rows, answer: formula(rows.label, rows.score, rows.weight)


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
    "mape": _as_metric_function(scores.mean_absolute_percentage_error),
}
_FORMULAS: Mapping[str, Mapping[str, MetricFunction]] = {
    "probability": {
        "auc": _as_metric_function(scores.auc),
        "logloss": _as_metric_function(scores.log_loss),
        "brier": _as_metric_function(scores.brier),
        "calibration_error": _as_metric_function(scores.calibration_error),
        "average_precision": _as_metric_function(scores.average_precision),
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
            rows.label, rows.parts, quantile_levels(answer), rows.weight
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
"""The built-in metrics by output type, then by name."""
_ON_REQUEST = ("average_precision", "mape")


def standard_metrics(kind: str) -> list[str]:
    """Returns the names of the metrics that are computed for every model of an output type."""
    return [name for name in _FORMULAS[kind] if name not in _ON_REQUEST]


def measure(
    metric: AnyMetric, rows: Outcomes, answer: Answer, output: int | None = None
) -> float | None:
    """Computes any metric, or returns None if it is undefined for these rows.

    ``output`` is the index of the only target or quantile to measure, which requires
    ``has_output_values``. Without it, see ``measured_output``.
    Raises MetricFailed if a user's function fails.
    """
    if rows.weight is not None and not rows.weight.all():
        if not rows.weight.any():
            return None
        rows = rows.take(rows.weight > 0)
    if isinstance(metric, Metric):
        if not np.isfinite(rows.score).all():  # the model's fault, which the gates report
            return float("nan")
        if output is None or answer.is_single:
            return compute_value(metric, answer, rows.label, rows.score, rows.weight)
        values = row_values(metric, answer, rows.label, rows.score)[:, output]
        return float(np.average(values, weights=rows.weight))
    rows, answer = measured_output(rows, answer, output)
    return _FORMULAS[answer.kind][metric](rows, answer)


def has_output_values(metric: AnyMetric, rows: Outcomes, answer: Answer) -> bool:
    """Whether a metric has a value for each target or quantile."""
    if isinstance(metric, str) or answer.is_single:
        return True
    is_used = np.isfinite(rows.parts).all(axis=1)
    if rows.weight is not None:
        is_used &= rows.weight > 0
    if metric.per_row is None or not is_used.any():
        return False
    return row_values(metric, answer, rows.label[is_used], rows.score[is_used]).ndim > 1


def is_defined_for(metric: AnyMetric, answer: Answer) -> bool:
    """Whether a metric applies to a target or quantile, which ``answer`` describes by itself."""
    return isinstance(metric, Metric) or metric in _FORMULAS[answer.kind]


def output_label(answer: Answer, index: int) -> str:
    """Names a target or quantile, as its metrics are recorded."""
    return f"{'quantile' if answer.kind == 'quantiles' else 'target'}={answer.names[index]}"


def all_metrics(answer: Answer, declared: Iterable[AnyMetric]) -> list[AnyMetric]:
    """Returns the standard metrics, followed by the other ``declared`` ones."""
    metrics = *standard_metrics(answer.metric_kind), *declared
    return [*{str(each): each for each in metrics}.values()]


def compute_metrics(
    rows: Outcomes, answer: Answer, declared: Iterable[AnyMetric] = ()
) -> dict[str, float | None]:
    """Computes the standard and the ``declared`` metrics by name. An undefined metric is None.

    If any prediction is not finite, all metrics are NaN, even those based only on ranks.
    """
    metrics = all_metrics(answer, declared)
    if answer.kind != "retrieval" and not np.isfinite(rows.score).all():
        return dict.fromkeys(map(str, metrics), float("nan"))
    return {str(metric): measure(metric, rows, answer) for metric in metrics}


def compute_per_output_metrics(
    rows: Outcomes, answer: Answer, declared: Iterable[AnyMetric] = ()
) -> Iterator[tuple[str, str, float | None]]:
    """Yields (metric name, segment, value) for each class, target or quantile."""
    declared = declared if answer.kind == "values" else ()
    declared = [metric for metric in declared if has_output_values(metric, rows, answer)]
    counted = rows if rows.weight is None else rows.take(rows.weight > 0)
    for index, name in enumerate(answer.names):
        if answer.kind == "classes":
            values = scores.precision_and_recall(
                counted.label, counted.score, index, counted.weight
            )
            yield from zip(("precision", "recall"), [f"class={name}"] * 2, values, strict=True)
        elif answer.kind == "quantiles":
            coverage = np.average(rows.label <= rows.parts[:, index], weights=rows.weight)
            yield "coverage", output_label(answer, index), float(coverage)
        elif answer.kind == "values":
            target, segment = answer.output(index), output_label(answer, index)
            for metric in all_metrics(target, declared):
                if is_defined_for(metric, target):
                    yield str(metric), segment, measure(metric, rows, answer, index)


def quantile_levels(answer: Answer) -> Floats:
    """Returns the levels of a quantile output."""
    return np.array([float(name) for name in answer.names])
