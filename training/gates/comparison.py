"""Evaluates baselines and the champion on the candidate's test rows."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial

import numpy as np
import pyarrow as pa

from tondo.features.definitions.comparison import plan_covers
from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput, TondoError, Unavailable
from tondo.features.findings import Finding
from tondo.features.offline.retrieval.view_inputs import shared_views, without_views
from tondo.features.values.naming import did_you_mean
from tondo.features.values.number_text import format_score
from tondo.training import steps
from tondo.training.candidates.run_candidates import rival_outcomes
from tondo.training.canvas import CanvasModel, Gates
from tondo.training.checks.target_remarks import CHAMPION_TOLERANCE, weak_target_remarks
from tondo.training.dataset import MIN_UNSEEN_ROWS as MIN_UNSEEN_ROWS
from tondo.training.dataset import Dataset, Split, TrainingFrame, label_values
from tondo.training.definition.metrics import AnyMetric, is_higher_better
from tondo.training.definition.partitions import partition_output
from tondo.training.gates.learned_rows import SeenRows
from tondo.training.gates.parts import worse_part
from tondo.training.gates.promotion import (
    MarginFunction,
    MetricValues,
    check_log_loss_gate,
    no_margin,
)
from tondo.training.package import Package
from tondo.training.package.arrays import Floats, Ints
from tondo.training.package.own_code.process import CodeFailed
from tondo.training.progress import Progress
from tondo.training.rows.spine import LABEL
from tondo.training.scoring.evaluation import Evaluation, outcomes
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.metrics import Outcomes, compute_metrics, output_label
from tondo.training.scoring.paired import chance_loss, significance_margin
from tondo.training.scoring.retrieval import evaluation_runtime, retrieval_items
from tondo.training.steps import RunContext

FeatureJoiner = Callable[[ServicePlan, pa.Table], pa.Table]
"""A function that joins a plan's features to spine rows, preserving row order."""
_AUC_NOISE = 0.1


def frame_for_service(
    service: str, frames: Mapping[str, TrainingFrame], plans: Mapping[str, ServicePlan]
) -> TrainingFrame:
    """Returns a service's training frame, or another frame that contains all its columns.

    Raises BadInput if there is none.
    """
    if service in frames:
        return frames[service]
    if service not in plans:
        raise BadInput(
            f"the run has no training frame for service {service!r}",
            did_you_mean(service, [*frames, *plans], "services"),
        )
    for frame in frames.values():
        if plan_covers(frame.plan, plans[service]):
            return replace(frame, plan=plans[service])
    raise BadInput(
        f"no training frame has all columns of service {service!r}",
        "Join a training set for this service as well.",
    )


def evaluate_baseline(context: RunContext, service: str, frame: TrainingFrame) -> Evaluation:
    """Trains the same model on another service and evaluates it, without registering it."""
    context.report(Progress(f"baseline {service}"))
    model = replace(
        context.model,
        service=service,
        columns=None,
        segments=(),
        without=(),
        offset="",
        gates=Gates(),
    )
    if partition_output(frame.plan, model.partition_by) is None:
        model = model.with_settings({"partition_by": ""})
    folder = context.folder / "baselines" / service
    folder.mkdir(parents=True, exist_ok=True)
    run_id = f"{context.run_id}-{service}"
    baseline_context = replace(context, model=model, frame=frame, folder=folder, run_id=run_id)
    dataset = steps.prepare(baseline_context)
    package = steps.assemble(baseline_context, dataset, steps.train(baseline_context, dataset))
    return steps.evaluate(baseline_context, dataset, package)


@dataclass(frozen=True, slots=True, eq=False)
class Comparison:
    """The result of evaluating the champion on the candidate's test rows.

    All fields are empty if no champion exists.

    Attributes:
        champion: The champion's metrics on the test rows that it was not trained on.
        problem: The reason those metrics are unavailable.
        candidate: The candidate's metrics on the same rows, if some were excluded.
        note: A description of that subset.
        flattered: The champion's possibly inflated metrics, if it may have seen the test
            rows. A candidate that matches them passes, but a worse score proves nothing.
        margin: Returns the margin of error for a metric difference.
        worse_part: Why a segment or an output holds the candidate.
    """

    champion: MetricValues | None = None
    problem: str = ""
    candidate: MetricValues | None = None
    note: str = ""
    flattered: MetricValues | None = None
    margin: MarginFunction = no_margin
    remarks: tuple[Finding, ...] = ()
    worse_part: str = ""


@dataclass(frozen=True, slots=True, eq=False)
class Champion:
    """The current champion's package and the rows it was trained on.

    If ``learned`` is None, all test rows are assumed to be unseen. ``ranks`` are those of
    the relevant test items in its own lists, if both models have candidates.
    """

    package: Package
    learned: SeenRows | None = None
    join: FeatureJoiner | None = None
    ranks: pa.Table | None = None


def compare_with_champion(
    model: CanvasModel,
    dataset: Dataset,
    scores: Floats,
    champion: Champion,
    segments: Mapping[str, Ints] | None = None,
) -> Comparison:
    """Evaluates the champion on the candidate's test rows, using the champion's features.

    ``scores`` contains the candidate's predictions. A timeout or outage raises Unavailable, so that
    transient failures never determine the gate result. ``segments`` are the indexes of the
    test rows, for ``Gates(each_segment=…)``.

    A champion that was refitted on all rows is represented by its held-out model. The refit knows
    most of the test rows, and on the rest it has the advantage of newer data than the candidate.
    """
    package = champion.package.held_out()
    answer, champion_answer = dataset.answer, package.manifest.answer
    if change := champion_answer.mismatch(answer):
        return Comparison(problem=change)
    test, row_count = dataset.test, len(dataset.test.label)
    unseen_indexes, is_certain = unseen_rows(model, test, champion.learned)
    candidate = Predictions(outcomes(test, scores).take(unseen_indexes), answer)
    problem = ""
    if len(unseen_indexes) < row_count and (
        len(unseen_indexes) < MIN_UNSEEN_ROWS or candidate.metric(model.metric) is None
    ):
        count_text = f"{row_count - len(unseen_indexes):,} of the" if len(unseen_indexes) else "all"
        verb = "was trained" if is_certain else "may have been trained"
        problem = f"it {verb} on {count_text} {row_count:,} test rows or on later data"
        if is_certain:
            return Comparison(problem=f"{problem}; test on newer rows, or use the champion's split")
    is_joined = model.prepare is None and not model.spine.served
    try:
        champion_outcomes = (
            predict_test_rows(dataset, package, champion.join, is_joined)
            if champion.ranks is None
            else rival_outcomes(test, champion.ranks)
        )
    except Unavailable as error:
        raise type(error)(
            f"the champion could not be evaluated: {error.what}", error.hint
        ) from error
    except TondoError as error:
        return Comparison(problem=error.what)
    except CodeFailed as error:
        return Comparison(problem=str(error).partition("\n")[0])
    if problem:
        unseen_indexes = np.arange(row_count)
        candidate = Predictions(outcomes(test, scores), answer)
    rival = Predictions(champion_outcomes.take(unseen_indexes), champion_answer)
    part = worse_part(model, test.table, unseen_indexes, candidate, rival, segments or {})
    part = part or _worse_probabilities(model, test.table, unseen_indexes, candidate, rival)
    if problem:
        flattered = compute_metrics(champion_outcomes, champion_answer, model.declared_metrics)
        return Comparison(problem=problem, flattered=flattered, worse_part=part)
    comparison = _compare_predictions(model, dataset, candidate, rival, unseen_indexes)
    return replace(comparison, worse_part=part)


def _worse_probabilities(
    model: CanvasModel, table: pa.Table, rows: Ints, candidate: Predictions, champion: Predictions
) -> str:
    """Applies the log loss gate to the outputs that the overall metrics leave out."""
    for index in (index for index in candidate.answer.probability_outputs if index > 0):
        new, old = (replace(each, output=index) for each in (candidate, champion))
        if problem := check_log_loss_gate(
            {"logloss": new.metric("logloss")},
            {"logloss": old.metric("logloss")},
            model.gates,
            output_label(candidate.answer, index),
            partial(noise_margin, model, table.take(rows), new, old),
        ):
            return problem
    return ""


def _compare_predictions(
    model: CanvasModel,
    dataset: Dataset,
    candidate: Predictions,
    champion_predictions: Predictions,
    unseen_indexes: Ints,
) -> Comparison:
    """Compares two models on the test rows that the champion was not trained on."""
    answer, test, row_count = dataset.answer, dataset.test, len(dataset.test.label)

    def compute_margin(metric: AnyMetric) -> float:
        table = test.table if len(unseen_indexes) == row_count else test.table.take(unseen_indexes)
        return noise_margin(model, table, candidate, champion_predictions, metric)

    comparison = Comparison(
        compute_metrics(
            champion_predictions.outcomes, champion_predictions.answer, model.declared_metrics
        ),
        margin=compute_margin,
    )
    if answer.kind == "values" and model.gates.each_output is None:
        champion_scores = champion_predictions.outcomes.score
        remarks = weak_target_remarks(
            candidate.outcomes, answer, "the champion", champion_scores, CHAMPION_TOLERANCE
        )
        comparison = replace(comparison, remarks=tuple(remarks))
    if len(unseen_indexes) == row_count:
        return comparison
    note = (
        f"the {len(unseen_indexes):,} of {row_count:,} test rows "
        "that the champion was not trained on"
    )
    return replace(
        comparison,
        candidate=compute_metrics(candidate.outcomes, answer, model.declared_metrics),
        note=note,
    )


def noise_margin(
    model: CanvasModel,
    rows: pa.Table,
    candidate: Predictions,
    champion: Predictions,
    metric: AnyMetric,
) -> float:
    """Returns the loss on these rows that ``Gates(significance=…)`` attributes to chance."""
    if (level := model.gates.significance) is None:
        return 0.0
    margin = partial(significance_margin, metric, candidate, champion, level=level)
    return chance_loss(model, rows, margin, champion.metric(metric) or 0.0)


def decline_remark(
    primary_metric: AnyMetric, current_metrics: MetricValues, recorded_metrics: MetricValues
) -> Finding | None:
    """Returns a warning if the champion scores so badly that the label may have changed, or None.

    ``current_metrics`` contains the champion's metrics on the candidate's test rows, and
    ``recorded_metrics`` contains its original test metrics.
    """
    # Doubling says nothing about a metric on an unknown scale, or about one that is mostly noise.
    has_scale = isinstance(primary_metric, str) and primary_metric != "calibration_error"
    for metric in ("auc", *([str(primary_metric)] if has_scale else [])):
        value, old_value = current_metrics.get(metric), recorded_metrics.get(metric)
        if value is not None and _has_collapsed(metric, value, old_value):
            detail = (
                "worse than chance"
                if old_value is None
                else f"but was {format_score(old_value)} on its own test set"
            )
            return Finding(
                "champion-declined",
                f"The champion's {metric} is {format_score(value)} on these test rows, {detail}. "
                "The label or the data may have changed since it was trained",
                "If the label changed, this comparison is unreliable, and the new version's "
                "predictions will mean something different to callers.",
                subject=metric,
            )
    return None


def _has_collapsed(metric: str, value: float, old_value: float | None) -> bool:
    """Returns whether a score's lead over chance has halved, or an error metric has doubled."""
    if metric == "auc":
        if old_value is None:
            return value < 0.5 - _AUC_NOISE
        return value < min((old_value + 0.5) / 2, old_value - _AUC_NOISE)
    if old_value is None:
        return False
    return value < old_value / 2 if is_higher_better(metric) else value > 2 * old_value


def unseen_rows(model: CanvasModel, test: Split, seen_rows: SeenRows | None) -> tuple[Ints, bool]:
    """Returns the indexes of test rows the champion has not seen, and whether that is certain.

    For a version that was refitted on all rows, this applies to its held-out model.
    """
    if seen_rows is None:
        return np.arange(len(test.label)), True
    is_seen, is_certain = (seen_rows.held_out or seen_rows).seen_mask(model, test.table)
    if test.group is not None:  # a query is ranked as a whole
        is_seen = np.isin(test.group, test.group[is_seen])
    return np.flatnonzero(~is_seen), is_certain


def predict_test_rows(
    dataset: Dataset, package: Package, join: FeatureJoiner | None = None, is_joined: bool = False
) -> Outcomes:
    """Returns any package's predictions for all test rows. Prediction errors propagate."""
    test, answer = dataset.test, package.manifest.answer
    rows = join_champion_features(test.table, dataset.plan, package.plan, join, is_joined)
    items = retrieval_items(dataset)
    if items is not None:
        items = join_champion_features(items, dataset.plan, package.plan, join, is_joined)
    scores = evaluation_runtime(package, items).predict(package.prepare_table(rows))
    answer.check(scores)
    if answer != dataset.answer:  # the classes of other training rows
        test = replace(test, label=label_values(answer, test.table.column(LABEL)))
    return outcomes(test, scores)


def join_champion_features(
    rows: pa.Table,
    candidate_plan: ServicePlan,
    champion_plan: ServicePlan,
    join: FeatureJoiner | None,
    is_joined: bool = False,
) -> pa.Table:
    """Returns the candidate's rows with the champion's features, in the same order.

    ``is_joined`` says that the rows are the unchanged result of a join, so that the views which
    both plans share need not be joined again.
    """
    if plan_covers(candidate_plan, champion_plan):
        return rows
    if join is None:
        raise BadInput(
            f"the features of service {champion_plan.name!r} have changed since the champion "
            "was trained"
        )
    plan = replace(champion_plan, lag=candidate_plan.lag, delay=candidate_plan.delay)
    views = shared_views(candidate_plan, plan) if is_joined else set()
    outputs = {output.column for output in candidate_plan.outputs if output.view not in views}
    spine = rows.select([name for name in rows.column_names if name not in outputs])
    return join(without_views(plan, views) if views else plan, spine)
