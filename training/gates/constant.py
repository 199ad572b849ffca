"""Compares a model with a constant prediction, which any useful model must beat."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.number_text import format_score
from tondo.training.canvas import CanvasModel, Gates
from tondo.training.dataset import Dataset, Split
from tondo.training.definition.metrics import AnyMetric, Metric
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Ints
from tondo.training.rows.groups import retrieved_mask
from tondo.training.rows.training_rows import concat_splits, training_weights
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.metrics import Outcomes, measure, quantile_levels
from tondo.training.scoring.paired import (
    compute_lead,
    is_significant,
    jackknife_groups,
    metric_improvement,
    resampled_entity,
)
from tondo.training.scoring.scores import popularity_ranks

CONSTANT_NAME = "a constant prediction"
_SIGNIFICANCE_LEVEL = 0.05
"""The significance level for the comparison with a constant."""
_RELATIVE_TOLERANCE = 1e-6
_SEARCH_ROWS, _SEARCH_LEVELS = 10_000, np.linspace(0, 1, 21)
"""The rows and quantiles among which the best constant is searched if no formula gives it."""


@dataclass(frozen=True, slots=True)
class ConstantCheck:
    """The result of the constant baseline check: a failure (``problem``) or warning (``doubt``)."""

    problem: str = ""
    doubt: str = ""

    def hold_reason(self, gates: Gates) -> str:
        """Returns the reason that the gates block promotion, or "" if the model passes."""
        return self.problem or (self.doubt if gates.significance else "")


class RandomBaseline(Predictions):
    """A stratified random baseline, which has the best macro F1 possible without features."""

    def metric(self, metric: AnyMetric, rows: Ints | None = None) -> float | None:
        """Returns the expected macro F1, computed analytically to avoid sampling noise."""
        outcomes = self.outcomes if rows is None else self.outcomes.take(rows)
        if outcomes.weight is not None:
            outcomes = outcomes.take(outcomes.weight > 0)
        if not len(labels := outcomes.label):
            return None
        fraction = float(np.average(labels >= 0, weights=outcomes.weight))
        return 2 * fraction / (1 + fraction) / len(sorted_distinct(labels))


def for_baselines(model: CanvasModel) -> CanvasModel:
    """Returns the model with the metric in which it must beat predictions without features.

    The overall rate is perfectly calibrated, so the calibration error gives way to the log loss.
    """
    if model.metric != "calibration_error":
        return model
    return replace(model, metric="logloss", metrics=(model.metric, *model.metrics))


def check_against_constant(
    model: CanvasModel,
    dataset: Dataset,
    test_scores: Floats,
    score_validation: Callable[[], Floats | None],
) -> ConstantCheck:
    """Compares a model's primary test metric with the best constant baseline.

    ``test_scores`` contains the model's test scores. ``score_validation`` returns its validation
    scores, or None if it was trained on those rows, and is called only if the test result is not
    significant.
    """
    model = for_baselines(model)
    metric, answer = model.metric, dataset.answer
    candidate = _combine_predictions(answer, [dataset.test], test_scores)
    value = candidate.metric(metric)
    if value is None or not np.isfinite(test_scores).any() or not np.isfinite(value):
        return ConstantCheck()  # the gates give the reason
    constant = best_constant(model, dataset)
    baseline_score = constant.metric(metric) or 0.0
    baseline_name = _baseline_name(dataset, constant)
    if compute_lead(metric, candidate, constant) <= _RELATIVE_TOLERANCE * abs(baseline_score):
        return ConstantCheck(
            f"{metric} {format_score(value)} is no better than {baseline_name} "
            f"({format_score(baseline_score)})"
        )
    if (
        len(test_scores) > 1
        and answer.kind != "retrieval"
        and (test_scores == test_scores[0]).all()
    ):
        return ConstantCheck("the model makes the same constant prediction for every test row")
    groups = jackknife_groups(model, dataset.test.table)
    if is_significant(metric, candidate, constant, groups, _SIGNIFICANCE_LEVEL):
        return ConstantCheck()
    splits = [dataset.validate, dataset.test]
    pre_refit_scores = _fit_constant(model, answer, dataset.train, dataset.validate)
    scores = np.concatenate([pre_refit_scores, _learned_constant(model, dataset)])
    if (validation_scores := score_validation()) is not None and is_significant(
        metric,
        _combine_predictions(answer, splits, np.concatenate([validation_scores, test_scores])),
        _build_baseline(metric, answer, splits, scores),
        _groups_of_both_splits(model, dataset),
        _SIGNIFICANCE_LEVEL,
    ):
        return ConstantCheck()
    return ConstantCheck(
        doubt=f"{metric} {format_score(value)} is not significantly better than {baseline_name} "
        f"({format_score(baseline_score)})"
    )


def _baseline_name(dataset: Dataset, constant: Predictions) -> str:
    if dataset.answer.kind == "retrieval":
        return "the most popular items of the training or the validation period"
    if retrieved_mask(dataset.test.table) is not None:
        return "a random order of its candidates"
    return "random guessing" if isinstance(constant, RandomBaseline) else CONSTANT_NAME


def best_constant(model: CanvasModel, dataset: Dataset) -> Predictions:
    """Returns the test predictions of the best of three constants.

    They are fitted to the training rows, the validation rows, and the weighted rows that the model
    was trained on. For macro F1, the baseline is random guessing, which beats any constant.
    """
    metric, answer, test = model.metric, dataset.answer, dataset.test
    plain_scores = (
        constant_scores(answer, metric, split.label, test.label, split.weight)
        for split in (dataset.train, dataset.validate)
    )
    baselines = [
        _build_baseline(metric, answer, [test], scores)
        for scores in (*plain_scores, _learned_constant(model, dataset))
    ]
    return baselines[_best_index(metric, [each.metric(metric) for each in baselines])]


def _best_index(metric: AnyMetric, values: Sequence[float | None]) -> int:
    """Returns the index of the first best value. An undefined value is the worst."""
    gains = [-np.inf if each is None else metric_improvement(metric, each, 0) for each in values]
    return max(range(len(gains)), key=gains.__getitem__)


def _learned_constant(model: CanvasModel, dataset: Dataset) -> Floats:
    rows = concat_splits(dataset.train, dataset.validate) if model.refit is True else dataset.train
    return _fit_constant(model, dataset.answer, rows, dataset.test)


def _fit_constant(model: CanvasModel, answer: Answer, train: Split, scored: Split) -> Floats:
    weights = training_weights(model, train)
    return constant_scores(answer, model.metric, train.label, scored.label, weights)


def _build_baseline(
    metric: AnyMetric, answer: Answer, splits: Sequence[Split], scores: Floats
) -> Predictions:
    if retrieved_mask(splits[0].table) is not None:  # ties would keep the retrieval's order
        scores = np.random.default_rng(0).random(len(scores))
    predictions = _combine_predictions(answer, splits, scores)
    return RandomBaseline(predictions.outcomes, answer) if metric == "f1" else predictions


def constant_scores(
    answer: Answer,
    metric: AnyMetric,
    train_labels: Floats,
    labels: Floats,
    weights: Floats | None = None,
) -> Floats:
    """Fits the best constant to the ``train_labels`` labels and returns one prediction per label.

    For retrieval, the constant is a ranking of items by popularity, shared by all queries.
    """
    if answer.kind == "retrieval":
        return popularity_ranks(train_labels, labels, weights)
    if answer.kind == "classes":
        # Classes that training does not have are -1.
        counts = np.bincount(
            np.maximum(train_labels.astype(np.int64) + 1, 0), weights, len(answer.names) + 1
        )[1:]
        value = (counts + 0.5) / (counts + 0.5).sum()  # so that no class is impossible
    elif answer.kind == "quantiles":
        value = _quantiles(train_labels, quantile_levels(answer), weights)
    elif metric == "mae" and not answer.kinds:
        value = _quantiles(train_labels, [0.5], weights)[0]
    else:
        value = np.average(train_labels, axis=0, weights=weights)
        if metric == "mae":  # the first output's, and no measure of the others
            value[0] = _quantiles(train_labels[:, 0], [0.5], weights)[0]
    if searches_constant(answer.kind, metric):
        value = _search_constant(answer, metric, train_labels, weights, value)
    return np.full(answer.shape(len(labels)), value, np.float64)


def searches_constant(kind: str, metric: AnyMetric) -> bool:
    """Whether the best constant is found by trying several, because no formula gives it."""
    is_unknown = metric == "mape" or isinstance(metric, Metric)
    return is_unknown and kind in ("probability", "value", "values")


def _search_constant(
    answer: Answer, metric: AnyMetric, labels: Floats, weights: Floats | None, start: Floats
) -> Floats:
    """Returns the best of ``start`` and the labels' quantiles, or of evenly spaced rates."""
    if isinstance(metric, Metric) and not metric.supports_weights:  # only a half_life gave them
        weights = None
    rows = Outcomes(labels, labels, weight=weights)
    if len(labels) > _SEARCH_ROWS:
        rows = rows.take(np.random.default_rng(0).integers(0, len(labels), _SEARCH_ROWS))
    shape = answer.shape(len(rows.label))

    def best_of(constants: Sequence[Floats]) -> Floats:
        scored = (rows.with_scores(np.full(shape, each)) for each in constants)
        return constants[_best_index(metric, [measure(metric, each, answer) for each in scored])]

    if not answer.kinds or answer.is_single:
        return best_of([start, *_plausible_constants(answer.metric_kind, rows.label)])
    for index, kind in enumerate(answer.kinds):  # different kinds have no level in common
        is_output = np.arange(len(answer.kinds)) == index
        values = _plausible_constants(kind, rows.label[:, index])
        start = best_of([start, *(np.where(is_output, value, start) for value in values)])
    return start


def _plausible_constants(kind: str, labels: Floats) -> Floats:
    if kind == "probability":
        return np.clip(_SEARCH_LEVELS, 0.001, 0.999)
    return np.asarray(np.quantile(labels, _SEARCH_LEVELS, axis=0))


def _quantiles(values: Floats, fractions: npt.ArrayLike, weights: Floats | None) -> Floats:
    points = np.asarray(fractions, np.float64)
    if weights is None:
        return np.asarray(np.quantile(values, points, axis=0))
    return np.asarray(np.quantile(values, points, axis=0, weights=weights, method="inverted_cdf"))


def _combine_predictions(answer: Answer, splits: Sequence[Split], scores: Floats) -> Predictions:
    """Combines the predictions for several splits, keeping their query groups separate."""
    queries = [
        split.group * len(splits) + index
        for index, split in enumerate(splits)
        if split.group is not None
    ]
    labels = np.concatenate([split.label for split in splits])
    masks = [mask for split in splits if (mask := retrieved_mask(split.table)) is not None]
    weights = [weight for split in splits if (weight := split.weight) is not None]
    group = np.concatenate(queries) if queries else None
    rows = Outcomes(labels, scores, group, weight=np.concatenate(weights) if weights else None)
    return Predictions(rows.listing(np.concatenate(masks) if masks else None), answer)


def _groups_of_both_splits(model: CanvasModel, dataset: Dataset) -> Ints:
    tables = [dataset.validate.table, dataset.test.table]
    if resampled_entity(model, dataset.test.table):  # the same entities recur in both splits
        return jackknife_groups(model, pa.concat_tables(tables))
    validation_groups, test_groups = (jackknife_groups(model, table) for table in tables)
    return np.concatenate([validation_groups + test_groups.max() + 1, test_groups])
