"""Measures a trainer's predictions for the validation rows, as the evaluation will."""

from __future__ import annotations

import math

import numpy as np

from tondo.training.dataset import TrainingRows
from tondo.training.definition.metrics import AnyMetric, Metric
from tondo.training.errors import TrainingError
from tondo.training.package.arrays import Floats
from tondo.training.scoring.metrics import Outcomes, measure
from tondo.training.trainers.port import TrainingJob


class ValidationRows:
    """The labels, groups and weights of a job's validation rows, without their matrix."""

    def __init__(self, job: TrainingJob, rows: TrainingRows) -> None:
        self._offset = job.offset(rows.matrix).astype(np.float64) if job.offset else 0.0
        self._label, self._group, self._weight = rows.label + self._offset, rows.group, rows.weight

    def measure(self, job: TrainingJob, metric: AnyMetric, scores: Floats) -> float | None:
        """Computes a metric from the model's scores, or returns None if it is undefined."""
        scores = np.asarray(scores, np.float64) + self._offset
        if isinstance(metric, Metric) and job.answer.kind == "quantiles" and scores.ndim > 1:
            scores = job.answer.sort_quantiles(scores)  # as they are served
        outcomes = Outcomes(self._label, scores, self._group, weight=self._weight)
        return measure(metric, outcomes, job.answer)

    def measure_round(self, job: TrainingJob, scores: Floats) -> float:
        """Computes the metric for early stopping. Raises TrainingError if that is impossible.

        A user's metric may be undefined until the model has learned something, and is then NaN.
        """
        value = self.measure(job, job.metric, scores)
        if value is None and isinstance(job.metric, Metric):
            return math.nan
        if value is None or not math.isfinite(value):
            raise TrainingError(
                f"{job.name}: {job.metric} cannot be measured on the validation rows",
                "Check that the validation rows include both classes or several values, and none "
                "that is infinite, or lower the learning rate.",
            )
        return value
