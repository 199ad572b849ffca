"""Runs a backtest on joined rows: trains each fold, and scores the period after it."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import ExitStack

from tondo.features.definitions.periods import format_period
from tondo.features.findings.results import with_findings
from tondo.features.values.timestamps import format_timestamp
from tondo.training.backtest import summary
from tondo.training.backtest.baseline import NaiveBaseline, choose_baseline
from tondo.training.backtest.dates import format_date, read_times
from tondo.training.backtest.fitting import FoldFitter
from tondo.training.backtest.fold_model import FoldModel, Scorer, open_scorer
from tondo.training.backtest.folds import Fold, FoldPlan
from tondo.training.backtest.intervals import entity_columns
from tondo.training.backtest.prediction_file import PeriodWriter
from tondo.training.backtest.results import BacktestResult
from tondo.training.backtest.scoring import (
    NEVER_RETRAINED,
    RETRAINED,
    ScoredRows,
    score_period,
)
from tondo.training.definition.metrics import is_higher_better
from tondo.training.progress import Progress


def run_backtest(
    plan: FoldPlan, fitter: FoldFitter, every: int | str, write: PeriodWriter | None = None
) -> BacktestResult:
    """Trains and scores all folds. The fitter's rows are the plan's, joined with features."""
    start_time, model = time.perf_counter(), fitter.context.model
    keys = list(fitter.context.frame.plan.key_columns)
    first_fold = next(fold for fold in plan.folds if not fold.problem)
    baseline = choose_baseline(first_fold, fitter.rows, plan.known_at, fitter.context.frame.plan)
    entity, periods = entity_columns(model, keys, plan.rows), []
    for fold, trained, scored in _score_folds(plan, fitter, baseline, first_fold):
        model_summary = trained.summary if trained else None
        periods.append(summary.measure_period(plan, fold, model_summary, scored, entity))
        if write and scored.rows.num_rows:
            write(fold.start, scored)
    means = summary.summarize(model.metric, periods)
    result: BacktestResult = {
        "family": model.family,
        "answer": model.answer_kind,
        "metric": str(model.metric),
        "higher_is_better": is_higher_better(model.metric),
        "every": format_period(every),
        "start": format_timestamp(plan.folds[0].start),
        "end": format_timestamp(plan.folds[-1].end),
        "training_rows": summary.describe_training_rows(model),
        "baseline": baseline.describe(),
        "intervals": summary.describe_intervals(entity),
        "never_retrained_at": format_timestamp(first_fold.start),
        "periods": [period.result for period in periods],
        "summary": means,
        "conclusion": summary.conclude(model.metric, every, means),
        "findings": [],
        "resumed_folds": fitter.cached_count,
        "on_ray": False,
        "seconds": time.perf_counter() - start_time,
        "predictions": None,
    }
    return with_findings(result, [*summary.result_warnings(model, plan, periods), *fitter.warnings])


def _score_folds(
    plan: FoldPlan, fitter: FoldFitter, baseline: NaiveBaseline, first_fold: Fold
) -> Iterator[tuple[Fold, FoldModel | None, ScoredRows]]:
    context, rows, models = fitter.context, fitter.rows, fitter.fit(plan.folds)
    times, latest_fold = read_times(plan.rows, context.model.spine.time), first_fold
    scorers: dict[str, Scorer] = {}
    with ExitStack() as backtest_stack:
        for index, fold in enumerate(plan.folds):
            context.report(Progress(f"fold {format_date(fold.start)}", index, len(plan.folds)))
            scorers.pop(RETRAINED, None)
            with ExitStack() as fold_stack:
                if trained := next(models):
                    stack = backtest_stack if fold is first_fold else fold_stack
                    scorer = open_scorer(trained, context.frame.plan, context.folder)
                    scorers[RETRAINED], latest_fold = stack.enter_context(scorer), fold
                    scorers.setdefault(NEVER_RETRAINED, scorers[RETRAINED])
                # Later rows have a label only if their outcome came quickly.
                scored_until = max(fold.start, min(fold.end, plan.labeled_until))
                start, end = times.searchsorted([fold.start, scored_until])
                scored = score_period(rows[start:end], scorers, baseline, latest_fold, rows)
            yield fold, trained, scored
