"""Applies a model's gates to a candidate's predictions, in a training or before a promotion."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial

import numpy as np

from tondo.features.findings import Finding
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset, row_slices
from tondo.training.gates.comparison import Champion, Comparison, compare_with_champion
from tondo.training.gates.constant import check_against_constant
from tondo.training.gates.import_leakage import describe_test_overlap, import_leakage_warning
from tondo.training.gates.naive import check_against_rules
from tondo.training.gates.promotion import Decision, Hold, MetricValues, Promote, decide
from tondo.training.package.arrays import Floats, Ints, Matrix
from tondo.training.package.child import with_retries
from tondo.training.package.columns import compute_column, output_types
from tondo.training.package.own_code.values import column_kinds
from tondo.training.results import NaiveScore
from tondo.training.run_inputs import RunInputs
from tondo.training.scoring.evaluation import outcomes
from tondo.training.scoring.joined_segments import join_segments
from tondo.training.scoring.metrics import measure
from tondo.training.scoring.segments import segment_rows


@dataclass(frozen=True, slots=True, eq=False)
class Scores:
    """A candidate's predictions for the test rows, and their metrics.

    ``validation`` returns those for the validation rows, or None if it was trained on them.
    ``joined_segments`` are the result of ``join_segments``, if the caller has it already.
    """

    test: Floats
    metrics: MetricValues
    validation: Callable[[], Floats | None] = lambda: None
    joined_segments: Mapping[str, Ints] | None = None


@dataclass(frozen=True, slots=True, eq=False)
class Verdict:
    """What the gates say about a candidate.

    Attributes:
        decision: Whether it may replace the champion.
        alone: Whether it may serve where it replaces nothing.
        is_useless: Whether it fails the gate that compares it with a constant.
    """

    decision: Decision
    alone: Decision
    comparison: Comparison
    naive: NaiveScore | None
    is_useless: bool
    remarks: tuple[Finding, ...]


def judge(model: CanvasModel, inputs: RunInputs, dataset: Dataset, scores: Scores) -> Verdict:
    """Compares a candidate with a constant, the naive rules, its limits and the champion."""
    constant_check = check_against_constant(model, dataset, scores.test, scores.validation)
    naive_check = check_against_rules(model, dataset, scores.test, inputs.labeled_rows)
    comparison = _compare(model, inputs, dataset, scores)
    apply_gates = partial(
        decide,
        scores.metrics,
        gates=model.gates,
        primary=model.metric,
        unfit=_missing_features_problem(model, dataset)
        or describe_test_overlap(model.parameters, dataset, model.spine.time),
        most_lost=inputs.most_lost,
        metrics=model.metrics,
        worse_part=comparison.worse_part,
        calibration_errors=_calibration_errors(dataset, scores.test),
    )
    alone = apply_gates(None)
    decision = apply_gates(
        comparison.champion,
        not_compared=comparison.problem,
        compared=comparison.candidate,
        rows=comparison.note or "the same rows",
        margin=comparison.margin,
    )
    if comparison.flattered is not None:
        fallback_decision = apply_gates(
            comparison.flattered, rows="rows that the champion may have been trained on"
        )
        decision = fallback_decision if isinstance(fallback_decision, Promote) else decision
    uselessness, remarks = constant_check.hold_reason(model.gates), [*naive_check.remarks]
    hold_reason = uselessness or naive_check.hold_reason(model.gates)
    if hold_reason and isinstance(alone, Promote):
        alone = Hold(hold_reason)
    if hold_reason and isinstance(decision, Promote):
        decision = Hold(hold_reason)
    elif doubt := constant_check.problem or naive_check.problem or constant_check.doubt:
        remarks.append(Finding("weak-model", doubt))
    return Verdict(decision, alone, comparison, naive_check.best, bool(uselessness), (*remarks,))


def _calibration_errors(dataset: Dataset, scores: Floats) -> MetricValues:
    answer, rows = dataset.answer, outcomes(dataset.test, scores)
    indexes = answer.probability_outputs if np.isfinite(scores).all() else []
    return {answer.names[i]: measure("calibration_error", rows, answer, i) for i in indexes}


def _compare(model: CanvasModel, inputs: RunInputs, dataset: Dataset, scores: Scores) -> Comparison:
    if inputs.champion is None:
        return Comparison()
    if inputs.label_change:
        return Comparison(problem=f"{inputs.label_change}, so the versions are not comparable")
    if import_warning := import_leakage_warning(model, dataset):
        return Comparison(problem=str(import_warning))
    if inputs.recommender and inputs.recommender.champion_problem:
        return Comparison(problem=inputs.recommender.champion_problem)
    ranks = inputs.recommender.champion_ranks if inputs.recommender else None
    champion = Champion(inputs.champion, inputs.champion_learned, inputs.join, ranks)
    segments: dict[str, Ints] = {}
    if model.gates.each_segment is not None:
        if (joined := scores.joined_segments) is None:
            joined = join_segments(model, dataset, inputs.segment_plan, inputs.join)
        segments = {**segment_rows(model, dataset.plan, dataset.test.table), **joined}
    return with_retries(
        lambda: compare_with_champion(model, dataset, scores.test, champion, segments)
    )


def _missing_features_problem(model: CanvasModel, dataset: Dataset) -> str:
    """Returns a message if all features are missing throughout any split; else ""."""
    # The matrix has NaN for free text, which a class from a train step receives as it is.
    schema = output_types(dataset.plan)
    columns = dataset.inputs if model.train else dataset.columns
    kinds = column_kinds(dataset.plan, columns)
    texts = [column.expr for column in columns if kinds[column.name] == "text"]
    empty_splits = [
        name
        for name, split in dataset.splits().items()
        if _is_all_missing(split.matrix)
        and all(
            compute_column(text, schema, split.table).null_count == len(split.table)
            for text in texts
        )
    ]
    return (
        f"all features are missing in all rows for {', '.join(empty_splits)}"
        if empty_splits
        else ""
    )


def _is_all_missing(matrix: Matrix) -> bool:
    return all(np.isnan(matrix[part]).all() for part in row_slices(len(matrix), matrix[:1].size))
