"""Evaluates a model: computes curves, and metrics by split, segment and output."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

import numpy as np

from tondo.features.values.distinct import sorted_distinct
from tondo.training.dataset import Dataset, Split
from tondo.training.definition.metrics import AnyMetric
from tondo.training.gallery import Metric
from tondo.training.package import Runtime
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Ints
from tondo.training.rows.groups import retrieved_mask
from tondo.training.scoring import scores
from tondo.training.scoring.metrics import (
    Outcomes,
    compute_metrics,
    compute_per_output_metrics,
    measured_output,
    segment_outcomes,
)
from tondo.training.scoring.scores import CalibrationBin

_CURVE_POINTS = 200


@dataclass(frozen=True, slots=True)
class Curves:
    """A model's ROC and calibration curves for one split, downsampled for plotting."""

    name: str
    false_positive: tuple[float, ...]
    true_positive: tuple[float, ...]
    calibration: tuple[CalibrationBin, ...]


@dataclass(frozen=True, slots=True)
class Evaluation:
    """A model's metrics by split and segment, and its test curves.

    ``curves`` is None unless the model predicts a probability, or its first output is one.
    """

    metrics: tuple[Metric, ...]
    rows: Mapping[str, int]
    curves: Curves | None

    def value(self, name: str, split: str = "test", segment: str = "") -> float | None:
        """Returns a metric's value, or None if it was not measured or is undefined."""
        key = (name, split, segment)
        return next((m.value for m in self.metrics if (m.name, m.split, m.segment) == key), None)

    def numbers(self) -> dict[str, float | None]:
        """Returns the overall test metrics by name."""
        return {m.name: m.value for m in self.metrics if m.split == "test" and not m.segment}

    def data(self) -> dict[str, Any]:
        """Serializes the evaluation for the JSON report."""
        return asdict(self)


def evaluate(
    name: str,
    dataset: Dataset,
    runtime: Runtime,
    segments: Mapping[str, Ints] | None = None,
    declared: Sequence[AnyMetric] = (),
) -> Evaluation:
    """Scores every split with the runtime that will serve the model, and computes the metrics.

    The test split is also evaluated for each class, target or quantile of the output, and for each
    of the ``segments``, which are indexes of its rows. Raises DamagedData if a score
    should be a probability but is not.
    """
    answer, splits = dataset.answer, dataset.splits()
    split_outcomes = {
        k: outcomes(split, runtime.predict(split.matrix)) for k, split in splits.items()
    }
    for split_rows in split_outcomes.values():
        answer.check(split_rows.score)
    test_outcomes = split_outcomes["test"]
    metrics = [
        *(
            Metric(metric, value, k)
            for k, rows in split_outcomes.items()
            for metric, value in compute_metrics(rows, answer, declared).items()
        ),
        *(
            Metric(metric, value, "test", split_rows)
            for metric, split_rows, value in compute_per_output_metrics(
                test_outcomes, answer, declared
            )
        ),
        *segment_metrics(test_outcomes, answer, segments or {}, declared),
    ]
    rows = {k: len(split.label) for k, split in splits.items()}
    curves = None
    if answer.metric_kind == "probability":
        measured_rows, _ = measured_output(test_outcomes, answer)
        curves = _compute_curves(name, measured_rows.label, measured_rows.score)
    return Evaluation(tuple(metrics), rows, curves)


def outcomes(split: Split, score: Floats) -> Outcomes:
    """Pairs a split's labels with their scores."""
    rows = Outcomes(split.label, score, split.group, weight=split.weight)
    return rows.listing(retrieved_mask(split.table))


def segment_metrics(
    rows: Outcomes, answer: Answer, segments: Mapping[str, Ints], declared: Sequence[AnyMetric]
) -> Iterator[Metric]:
    """Yields the metrics of each segment of the test rows."""
    for segment, indexes in segments.items():
        segment_rows = segment_outcomes(rows, answer, indexes)
        for name, value in compute_metrics(segment_rows, answer, declared).items():
            yield Metric(name, value, "test", segment)


def _compute_curves(name: str, label: Floats, score: Floats) -> Curves:
    fpr, tpr = scores.roc(label, score)
    indexes = sorted_distinct(np.linspace(0, len(fpr) - 1, _CURVE_POINTS).astype(int))
    bins = scores.calibration(label, score)
    return Curves(name, tuple(fpr[indexes].tolist()), tuple(tpr[indexes].tolist()), bins)
