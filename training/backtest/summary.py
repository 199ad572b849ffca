"""Turns the measurements of a backtest into its results and sentences."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.features.definitions.periods import format_period
from tondo.features.durations import duration
from tondo.features.findings import Finding
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.number_text import format_score
from tondo.features.values.timestamps import format_timestamp
from tondo.training.backtest.dates import format_date, read_times
from tondo.training.backtest.folds import MIN_HISTORY_FRACTION, Fold, FoldPlan
from tondo.training.backtest.intervals import assign_groups, to_estimate, weighted_mean
from tondo.training.backtest.results import (
    BacktestEstimate,
    BacktestModel,
    BacktestPeriod,
    BacktestScores,
    BacktestSummary,
    PeriodStatus,
)
from tondo.training.backtest.scoring import BASELINE, NEVER_RETRAINED, RETRAINED, ScoredRows
from tondo.training.canvas import CanvasModel
from tondo.training.definition.metrics import AnyMetric, Metric, is_higher_better
from tondo.training.rows.spine import LABEL
from tondo.training.rows.weights import row_weights
from tondo.training.scoring.jackknife import Jackknife, jackknife
from tondo.training.splits import RandomSplit, RollingSplit

_MODELS = (RETRAINED, NEVER_RETRAINED, BASELINE)


@dataclass(frozen=True, slots=True, eq=False)
class MeasuredPeriod:
    """A period's result, and the metric of each model for which it is defined.

    ``weight`` is the number of its rows, or the sum of their weights.
    """

    result: BacktestPeriod
    metrics: Mapping[str, Jackknife]
    weight: float

    @property
    def is_comparable(self) -> bool:
        """Whether all three models have a metric."""
        return len(self.metrics) == len(_MODELS)


def measure_period(
    plan: FoldPlan,
    fold: Fold,
    trained: BacktestModel | None,
    scored: ScoredRows,
    entity: Sequence[str],
) -> MeasuredPeriod:
    """Computes a period's metrics, with intervals that keep each ``entity``'s rows together."""
    model, metrics, mean_label = fold.model, {}, math.nan
    if scored.rows.num_rows:
        groups = assign_groups(scored.rows, entity)
        for name, predictions in scored.predictions.items():
            is_finite = np.isfinite(predictions.outcomes.score).all()
            if (is_finite or model.answer_kind == "retrieval") and (
                metric := jackknife(predictions, model.metric, groups)
            ):
                metrics[name] = metric
        if model.answer_kind not in ("classes", "values", "retrieval"):
            mean_label = float(scored.rows[LABEL].to_numpy().mean())
    problems = list(_period_problems(plan, fold, scored, metrics))
    result: BacktestPeriod = {
        "start": format_timestamp(fold.start),
        "end": format_timestamp(fold.end),
        "status": problems[0][0] if problems else "scored",
        "note": " ".join(note for _, note in problems),
        "rows": scored.rows.num_rows,
        "mean_label": mean_label if math.isfinite(mean_label) else None,
        **_estimates(model.metric, metrics),
        "model": trained,
    }
    weights = row_weights(scored.rows)
    return MeasuredPeriod(result, metrics, result["rows"] if weights is None else weights.sum())


def _period_problems(
    plan: FoldPlan, fold: Fold, scored: ScoredRows, metrics: Mapping[str, Jackknife]
) -> Iterator[tuple[PeriodStatus, str]]:
    """Yields the reasons that a period is not fully scored, the most serious first."""
    has_rows, is_cut = scored.rows.num_rows or scored.rejected, fold.end > plan.labeled_until
    if not has_rows and is_cut and max(fold.start, plan.labeled_until) < plan.immature_until:
        yield "immature", "The labels of this period are not complete yet."
    elif not has_rows:
        yield "empty", "This period has no labeled rows."
    if fold.problem:
        reason = fold.problem.what.removeprefix(f"{fold.model.family}: ")
        yield "untrainable", f"No model could be trained: {reason}."
    if len(metrics) < len(scored.predictions):
        outcomes = [each.outcomes for each in scored.predictions.values()]
        reason = "the labels do not tell good predictions from bad ones"
        if not all(np.isfinite(each.score).all() for each in outcomes):
            reason = "a model predicts NaN or infinity"
        elif not np.isfinite(outcomes[0].label).all():
            reason = "a label is infinite"
        elif outcomes[0].weight is not None and not outcomes[0].weight.any():
            reason = "all rows have the weight 0"
        elif isinstance(fold.model.metric, Metric):
            reason = "its function returned None"
        elif len(sorted_distinct(outcomes[0].label)) == 1:
            reason = "all rows have the same label"
        yield "undefined", f"{fold.model.metric} is undefined, because {reason}."
    if scored.rejected:
        note = (
            f"Omitted {scored.rejected:,} row(s) with a list longer than any in training, which "
            "serving would reject. Limit its length with .head(n)."
        )
        yield "partial" if scored.rows.num_rows else "undefined", note
    if has_rows and is_cut:
        yield "partial", f"Labels are complete only until about {format_date(plan.labeled_until)}."


def _estimates(metric: AnyMetric, metrics: Mapping[str, Jackknife]) -> BacktestScores:
    is_rising = is_higher_better(metric)

    def estimate(name: str) -> BacktestEstimate | None:
        bounds = () if isinstance(metric, Metric) else (0.0, 1.0 if is_rising else math.inf)
        return to_estimate(metrics[name], *bounds) if name in metrics else None

    def gain_over(name: str) -> BacktestEstimate | None:
        if RETRAINED not in metrics or name not in metrics:
            return None
        retrained, other = metrics[RETRAINED], metrics[name]
        return to_estimate(retrained - other if is_rising else other - retrained)

    return {
        "retrained": estimate(RETRAINED),
        "never_retrained": estimate(NEVER_RETRAINED),
        "baseline": estimate(BASELINE),
        "retraining_gain": gain_over(NEVER_RETRAINED),
        "baseline_gain": gain_over(BASELINE),
    }


def summarize(metric: AnyMetric, periods: Sequence[MeasuredPeriod]) -> BacktestSummary:
    """Averages the periods. Pooling their rows would rank the scores of different models."""
    periods = [period for period in periods if period.is_comparable]
    weights = [period.weight for period in periods]
    rows = sum(period.result["rows"] for period in periods)
    means = {
        name: weighted_mean([period.metrics[name] for period in periods], weights)
        for name in (_MODELS if periods else ())
    }
    return {"periods": len(periods), "rows": rows, **_estimates(metric, means)}


def conclude(metric: AnyMetric, every: int | str, summary: BacktestSummary) -> str:
    """Says what retraining is worth, and whether the baseline clearly beats the model."""
    text, lead = _describe_retraining(metric, every, summary), summary["baseline_gain"]
    if lead is None or lead["high"] is None or lead["high"] >= 0:
        return text
    return f"{text} The baseline beats the retrained model by {format_score(-lead['value'])}."


def _describe_retraining(metric: AnyMetric, every: int | str, summary: BacktestSummary) -> str:
    gain, subject = summary["retraining_gain"], f"Retraining every {format_period(every)}"
    if gain is None or summary["periods"] < 2:
        return "Too few periods were scored to measure the gain from retraining."
    value, low, high = gain["value"], gain["low"], gain["high"]
    if low is None or high is None:
        return f"{subject} gains {format_score(value)} in {metric}, on too few rows to be sure."
    if high < 0:
        interval = f"95% interval {format_score(-high)} to {format_score(-low)}"
        return f"{subject} makes {metric} worse by {format_score(-value)} ({interval})."
    amount = f"{format_score(value)} (95% interval {format_score(low)} to {format_score(high)})"
    if low > 0:
        return f"{subject} improves {metric} by {amount}."
    return f"{subject} makes no clear difference: the gain in {metric} is {amount}."


def describe_training_rows(model: CanvasModel) -> str:
    """Says which rows each fold learns from."""
    split = model.split
    text = "Each fold is trained as by tondo train, on the rows and labels known at its date: "
    if isinstance(split, RandomSplit):
        text += f"{split.test:.0%} are held out at random, {split.validate:.0%} validate, and "
        text += "the rest train."
    else:
        fixed_split = split.at(0) if isinstance(split, RollingSplit) else split
        train, validate, test = (duration(b - a) for a, b in fixed_split.bounds().values())
        text += f"the newest {test} are held out for testing, the {validate} before them "
        text += f"validate, and up to {train} before those train"
        text += ", with gaps for the label's delay." if model.spine.has_delay else "."
    if model.refits_all:
        return f"{text} It is then refitted on all of these rows."
    if model.refit:
        text += " It is then refitted on the training and validation rows."
    return f"{text} To learn from all of them, add --set refit=all."


def describe_intervals(entity: Sequence[str]) -> str:
    """Says what the confidence intervals account for."""
    unit = f"with the same {' and '.join(entity)}" if entity else "that are close in time"
    return (
        f"The 95% intervals treat rows {unit} as correlated. They cover the sampling of rows in "
        "these periods, but not the randomness of training."
    )


def result_warnings(
    model: CanvasModel, plan: FoldPlan, periods: Sequence[MeasuredPeriod]
) -> Iterator[Finding]:
    """Yields the reasons to read the summary with care."""
    if count := sum(not period.is_comparable for period in periods):
        yield Finding(
            "backtest-method",
            f"The means omit {count} of {len(periods)} periods, which could not be scored.",
        )
    counts = [each["train"]["rows"] for period in periods if (each := period.result["model"])]
    if counts[0] < MIN_HISTORY_FRACTION * counts[-1]:
        yield Finding(
            "backtest-method",
            f"The never-retrained model had only {counts[0] / counts[-1]:.0%} as many training "
            "rows as the last fold, so the gain reflects more data as well as newer data.",
        )
    if count := _count_cut_groups(model, plan):
        yield Finding(
            "backtest-method",
            f"{count:,} group(s) have rows in more than one period, and each part is ranked "
            "on its own",
            f"To keep them whole, give all rows of a {model.spine.group} the same time.",
        )
    if model.prepare or model.evaluate:
        yield Finding(
            "backtest-method",
            "Periods are scored as served, against the spine's label. The model's prepare and "
            "evaluate steps do not apply to the scored rows.",
        )
    if model.framework == "text":
        yield Finding(
            "hindsight",
            "The pretrained model may have learned from texts that are newer than a fold's date.",
        )


def _count_cut_groups(model: CanvasModel, plan: FoldPlan) -> int:
    if not model.spine.group or model.spine.time in model.group_columns:
        return 0
    edges = [*(fold.start for fold in plan.folds), plan.folds[-1].end]
    periods = np.searchsorted(edges, read_times(plan.rows, model.spine.time), "right")
    rows = pa.table({"group": plan.rows[model.spine.group], "period": periods})
    counts = rows.group_by("group").aggregate([("period", "count_distinct")])
    return int((counts["period_count_distinct"].to_numpy() > 1).sum())
