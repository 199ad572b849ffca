"""The checks of a trained model. They hold it only if its project makes them errors."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from tondo.features.findings import Finding
from tondo.training.canvas import CanvasModel
from tondo.training.checks.calibration import calibration_remarks
from tondo.training.checks.declared_types import declared_type_remarks
from tondo.training.checks.missing_predictions import (
    missing_value_failure_remarks,
    non_finite_prediction_remarks,
)
from tondo.training.checks.output_remarks import quantile_crossing_remarks, unnamed_result_remarks
from tondo.training.checks.target_remarks import label_shift_remarks, weak_target_remarks
from tondo.training.dataset import Dataset
from tondo.training.gates.comparison import Comparison, decline_remark
from tondo.training.gates.import_leakage import IMPORTED_KEY, import_leakage_warning
from tondo.training.package import Package, Runtime
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.rows.learnable_rows import overlap_warning
from tondo.training.scoring.evaluation import outcomes
from tondo.training.scoring.metrics import Outcomes, single_output


@dataclass(frozen=True, slots=True, eq=False)
class Candidate:
    """A trained model with its scores for the test rows.

    Attributes:
        package_dataset: ``dataset`` with the package's own columns.
        is_useless: Whether it fails the gate that compares it with a constant. Checks that would
            only say so again are skipped.
    """

    model: CanvasModel
    dataset: Dataset
    package_dataset: Dataset
    package: Package
    runtime: Runtime
    scores: Floats
    comparison: Comparison
    champion_recorded: Mapping[str, float | None]
    has_parents: bool
    is_useless: bool


def _check_comparison(candidate: Candidate) -> Iterator[Finding]:
    comparison = candidate.comparison
    if comparison.note:
        yield Finding("row-selection", f"The champion was compared on {comparison.note}.")
    yield from comparison.remarks
    metrics = comparison.champion or comparison.flattered or {}
    if decline := decline_remark(candidate.model.metric, metrics, candidate.champion_recorded):
        yield decline


def _check_scores(candidate: Candidate) -> Iterator[Finding]:
    answer, rows = candidate.dataset.answer, outcomes(candidate.dataset.test, candidate.scores)
    yield from _score_remarks(candidate, rows, answer)
    for index in answer.probability_outputs:
        name = answer.names[index]
        for remark in _score_remarks(candidate, *single_output(rows, answer, index)):
            yield remark.about(name, f"Target {name}: ")


def _score_remarks(candidate: Candidate, rows: Outcomes, answer: Answer) -> Iterator[Finding]:
    labels, scores, weights = rows.label, rows.score, rows.weight
    if answer.kind in ("probability", "classes") and np.isin(scores, (0, 1)).all():
        yield Finding(
            "calibration",
            "The predicted probabilities are all 0 or 1, which suggests that they are class labels",
            "If the model has predict_proba, call it instead of predict.",
        )
    elif candidate.is_useless:
        return
    elif answer.kind in ("probability", "classes"):
        yield from calibration_remarks(labels, scores, weights)
    elif answer.kind == "values":
        train = candidate.dataset.train
        means = np.average(train.label, axis=0, weights=train.weight)
        yield from weak_target_remarks(rows, answer, "a constant", means)
    elif answer.kind == "value" and candidate.model.metric == "rmse":
        yield from label_shift_remarks(labels, scores, weights)


def _prediction_remarks(
    model: CanvasModel, dataset: Dataset, package: Package, runtime: Runtime
) -> Iterator[Finding]:
    """Yields warnings about predictions that may surprise the model's author."""
    is_imported, rows = IMPORTED_KEY in model.parameters, dataset.test.matrix
    is_external = is_imported or model.train is not None
    if is_external and dataset.answer.kind in ("value", "values", "quantiles", "ranking"):
        yield from non_finite_prediction_remarks(dataset, runtime, tries_gaps=package.has_own_code)
    if is_imported and package.has_own_code:
        yield from missing_value_failure_remarks(dataset, runtime)
    if is_external:
        yield from quantile_crossing_remarks(runtime, dataset.answer, rows)
    if not is_imported:  # the import already reported how it matched the outputs
        yield from unnamed_result_remarks(package, runtime)
    if package.has_own_code:
        yield from declared_type_remarks(package, rows)


def _custom_train_remarks(model: CanvasModel, has_parents: bool) -> list[Finding]:
    """Warns about settings that a custom train step may ignore."""
    is_pretrained = has_parents or IMPORTED_KEY in model.parameters
    if model.train is None or is_pretrained:
        return []
    return [
        Finding(
            "ignored-option",
            f"{name} has no effect unless the model's train step calls steps.train.",
            subject=name,
        )
        for name in ("half_life", "offset", "refit", "partition_by")
        if getattr(model, name) not in (0, "", "all")
    ]


CANDIDATE_CHECKS: Sequence[Callable[[Candidate], Iterable[Finding]]] = (
    lambda each: _custom_train_remarks(each.model, each.has_parents),
    lambda each: filter(None, [overlap_warning(each.model, each.dataset)]),
    lambda each: filter(None, [import_leakage_warning(each.model, each.dataset)]),
    _check_comparison,
    _check_scores,
    lambda each: _prediction_remarks(each.model, each.package_dataset, each.package, each.runtime),
)
