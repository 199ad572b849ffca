"""Applies a model's gates to a version that was trained earlier, or in another installation."""

from __future__ import annotations

from dataclasses import replace

from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset, label_values
from tondo.training.gates.comparison import MIN_UNSEEN_ROWS, predict_test_rows, unseen_rows
from tondo.training.gates.learned_rows import SeenRows
from tondo.training.gates.promotion import Decision, Hold
from tondo.training.gates.verdict import Scores, judge
from tondo.training.package import Package
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.package.child import with_retries
from tondo.training.rows.spine import LABEL
from tondo.training.run_inputs import RunInputs
from tondo.training.scoring.evaluation import outcomes
from tondo.training.scoring.metrics import compute_metrics


def judge_registered(
    model: CanvasModel, inputs: RunInputs, dataset: Dataset, package: Package, seen: SeenRows | None
) -> tuple[Decision, Decision]:
    """Returns the decisions without and with the champion, from rows that neither has learned.

    The package reads its own features, which need not be the model's.
    """
    candidates, package = package.manifest.candidates, package.held_out()
    if problem := _mismatch(inputs, dataset, package.manifest.answer, candidates):
        return Hold(problem), Hold(problem)
    dataset = _with_answer(dataset, package.manifest.answer)
    unseen, row_count = unseen_rows(model, dataset.test, seen)[0], len(dataset.test.label)
    is_flattered = len(unseen) < min(MIN_UNSEEN_ROWS, row_count)
    if not is_flattered and len(unseen) < row_count:
        dataset = replace(dataset, test=dataset.test.take(unseen))
    is_joined = model.prepare is None and not model.spine.served

    def predict(rows: Dataset) -> Floats:
        return with_retries(lambda: predict_test_rows(rows, package, inputs.join, is_joined)).score

    def score_validation() -> Floats | None:
        return None if model.refit is True else predict(replace(dataset, test=dataset.validate))

    scores = predict(dataset)
    metrics = compute_metrics(
        outcomes(dataset.test, scores), dataset.answer, model.declared_metrics
    )
    verdict = judge(model, inputs, dataset, Scores(scores, metrics, score_validation))
    if is_flattered and inputs.champion and not isinstance(verdict.decision, Hold):
        why = (
            "it may have been trained on the test rows, so it cannot be compared with the champion"
        )
        return verdict.alone, Hold(why)
    return verdict.alone, verdict.decision


def _mismatch(
    inputs: RunInputs, dataset: Dataset, answer: Answer, candidates: CandidatePlan | None
) -> str:
    if change := answer.mismatch(dataset.answer):
        return f"{change} like the applied model"
    if inputs.recommender and candidates and _lists(candidates) != _lists(inputs.recommender.plan):
        return "it finds its candidates in another way than the applied model; train it again"
    return ""


def _lists(plan: CandidatePlan) -> object:
    return plan.item, plan.lists, plan.exclude, plan.nearest, repr(plan.condition)


def _with_answer(dataset: Dataset, answer: Answer) -> Dataset:
    """Numbers the classes as a version does that was trained on other rows."""
    if answer == dataset.answer:
        return dataset
    train, validate, test = (
        replace(split, label=label_values(answer, split.table.column(LABEL)))
        for split in dataset.splits().values()
    )
    return replace(dataset, train=train, validate=validate, test=test, answer=answer)
