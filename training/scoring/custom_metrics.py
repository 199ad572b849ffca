"""Calls the function of a user's ``Metric``, and checks what it returns."""

from __future__ import annotations

import reprlib
from typing import Any

import numpy as np

from tondo.training.definition.metrics import WEIGHT_ARGUMENT, Metric
from tondo.training.errors import TrainingError
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats


class MetricFailed(TrainingError):
    """Raised when a metric's function raises, or returns something unusable."""


def compute_value(
    metric: Metric, answer: Answer, label: Floats, score: Floats, weight: Floats | None
) -> float | None:
    """Returns a metric's value, or None if its function says that it is undefined."""
    if metric.per_row is not None:
        values = row_values(metric, answer, label, score)
        return float(np.average(values, axis=0, weights=weight).mean())
    options = {} if weight is None else {WEIGHT_ARGUMENT: weight.copy()}
    if (result := _call(metric, answer, label, score, options)) is None:
        return None
    if (value := _to_numbers(metric, result)).ndim:
        raise MetricFailed(
            f"metric {metric} returned an array of shape {value.shape} instead of one number",
            "If it returns a number for each row, pass it as per_row= instead of compute=.",
        )
    if not np.isfinite(value):
        raise MetricFailed(
            f"metric {metric} returned {value} for {len(label):,} rows",
            "Return None where it is undefined, as it may be for a segment or a constant.",
        )
    return float(value)


def row_values(metric: Metric, answer: Answer, label: Floats, score: Floats) -> Floats:
    """Returns the results of ``per_row``, with shape (rows,) or (rows, outputs)."""
    values = _to_numbers(metric, _call(metric, answer, label, score, {}))
    shapes = dict.fromkeys([(len(label),), *([] if answer.kind == "classes" else [score.shape])])
    if values.shape not in shapes:
        raise MetricFailed(
            f"metric {metric} returned the shape {values.shape} for {len(label):,} rows, "
            f"instead of {' or '.join(map(str, shapes))}",
            "Return a number for each row. To return one for all rows, pass it as compute=.",
        )
    if not (is_finite := np.isfinite(values)).all():
        count = np.count_nonzero(~is_finite.reshape(len(label), -1).all(axis=1))
        raise MetricFailed(
            f"metric {metric} returned NaN or infinity for {count:,} of {len(label):,} rows",
            "Return a finite number for every row. Check for a division by zero or log(0).",
        )
    return values


def _call(
    metric: Metric, answer: Answer, label: Floats, score: Floats, options: dict[str, Floats]
) -> Any:
    # Copies, because the function may change its arguments.
    labels: Any = np.array(label, np.float64)
    predictions: Any = np.array(score, np.float64)
    if answer.kind == "classes":  # names, because versions may number their classes differently
        labels = np.array([*answer.names, ""])[np.maximum(labels, -1).astype(np.int64)]
        predictions = dict(zip(answer.names, predictions.T, strict=True))
    try:
        return metric.function(labels, predictions, **options)
    except Exception as error:
        raise MetricFailed(
            f"metric {metric} failed: {type(error).__name__}: {error}",
            "Its function is called with the labels and the predictions of many rows at once. "
            "Use NumPy's functions, such as np.where instead of if.",
        ) from error


def _to_numbers(metric: Metric, result: Any) -> Floats:
    try:
        return np.asarray(result).astype(np.float64, casting="same_kind", copy=False)
    except TypeError, ValueError:
        raise MetricFailed(
            f"metric {metric} returned {reprlib.repr(result)}, which is not numeric",
            "Return numbers or booleans.",
        ) from None
