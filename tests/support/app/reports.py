"""Builds the results of replays and backtests, to test how they are presented."""

from __future__ import annotations

from typing import Any

import numpy as np

from tests.support.training.comparisons import START, build_batch, compare
from tondo.app.models.backtests.service import reports as backtest_reports
from tondo.app.serving.replay.policy import Limits, judge, parse_limit
from tondo.app.serving.replay.results import ReplayReport
from tondo.app.serving.replay.service import reports as replay_reports
from tondo.app.times import format_time
from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.training.backtest.results import BacktestResult
from tondo.training.comparison.results import ReplayComparison
from tondo.training.package.answer import Answer

MARKUP = "<b>x</b>|`@team #12\n# *y* [z](w) \\| www.shop.test \x1b[2J"


def build_replay(comparison: ReplayComparison | None, text: str = "version 2") -> ReplayReport:
    """Wraps a comparison in a report, with ``text`` wherever users' text can appear."""
    rows = comparison["rows"] if comparison else 100
    limits = Limits(parse_limit("5%") if comparison else None)
    reason: Any = {"reason": "erased", "text": "The entity was erased.", "rows": 2}
    candidate: Any = {"name": text, "version": 2, "trained": False, "features": []}
    return {
        "deployment": "churn",
        "family": "shop.churn",
        "since": format_time(START),
        "until": format_time(START + 30 * DAY),
        "versions": [{"version": 1, "arm": "champion", "rows": rows + 2}],
        "reproduction": {
            "rows": rows + 2,
            "reproduced": rows,
            "unexplained": 0,
            "reasons": [reason | {"features": [text], "examples": ["req0"]}],
        },
        "candidate": candidate | {"not_replayed": []} if comparison else None,
        "comparison": comparison,
        "notes": [f"The log of {text} has a gap."],
        "verdict": judge(comparison, limits, rows=rows + 2, reproduced=rows, unexplained=0),
    }


def compare_one_city(city: str = "Lyon") -> ReplayComparison:
    """Compares with a candidate that doubles a feature in one city, and is worse for it."""
    random, rows = np.random.default_rng(0), 3_000
    cities, spend = random.choice([city, "Nice", "Paris"], rows), random.gamma(2, 30, rows)
    new_spend = np.where(cities == city, 2 * spend, spend)
    before, after = (1 / (1 + np.exp(values / 30 - 2)) for values in (spend, new_spend))
    batch = build_batch(
        before,
        after,
        fields={"customer": [f"person{k % 30}" for k in range(rows)], "city": cities},
        features=[{"customer:spend_30d": values} for values in (spend, new_spend)],
        outcomes=random.random(rows) < before,
    )
    return compare(batch, entity_columns=["customer"], segments=["city", "spend_30d", "customer"])


def compare_at_random(answer: Answer) -> ReplayComparison:
    """Compares unrelated predictions, one of which fails."""
    before, after = np.random.default_rng(0).random((2, *answer.shape(200)))
    after[0] = np.nan
    return compare(build_batch(before, after, answers=[answer], request_rows=5))


def build_backtest(
    count: int, gaps: tuple[int, ...] = (), text: str = "shop.churn"
) -> BacktestResult:
    """Builds a backtest of ``count`` weeks, in which those in ``gaps`` have no rows."""
    random = np.random.default_rng(0)

    def scores(value: float, gain: float, is_scored: bool) -> Any:
        estimates = {
            "retrained": (value, 0.015),
            "never_retrained": (value - gain, 0.015),
            "baseline": (0.5, 0),
            "retraining_gain": (gain, 0.005 if gain else 0),
            "baseline_gain": (value - 0.5, 0.015),
        }
        return {
            name: {"value": mean, "low": mean - margin, "high": mean + margin}
            if is_scored
            else None
            for name, (mean, margin) in estimates.items()
        }

    times, scored = [format_time(START + 7 * DAY * k) for k in range(count + 1)], count - len(gaps)
    rows = {"rows": 52_000, "first": times[0], "last": times[0]}
    periods = [
        scores(random.normal(0.8, 0.008), 0.06 * k / count, k not in gaps)
        | {
            "start": times[k],
            "end": times[k + 1],
            "status": "empty" if k in gaps else "scored",
            "note": f"{text} has no rows in this period." if k in gaps else "",
            "rows": 0 if k in gaps else 2_000,
            "mean_label": None if k in gaps else random.normal(0.2, 0.01),
            "model": {"digest": "a1", "train": rows, "validate": rows, "rounds": 40},
        }
        for k in range(count)
    ]
    return {
        "family": text,
        "answer": "probability",
        "metric": "auc",
        "higher_is_better": True,
        "every": "7d",
        "start": times[0],
        "end": times[-1],
        "training_rows": "Each fold trains on the last 180 days.",
        "baseline": "the mean training label",
        "intervals": "Intervals resample customers.",
        "never_retrained_at": times[0],
        "periods": periods,
        "summary": scores(0.8, 0.03, scored > 0) | {"periods": scored, "rows": 2_000 * scored},
        "conclusion": "Retraining every 7d improves AUC by 0.03.",
        "findings": [Finding("old-data", f"{text} has late events.").data()] if gaps else [],
        "resumed_folds": 0,
        "on_ray": False,
        "seconds": 1.0,
        "predictions": None,
    }


def render_pages() -> dict[str, str]:
    """Renders pages of very different shapes, by name."""
    replays = {
        "markup": build_replay(compare_one_city(MARKUP), MARKUP + "long" * 30),
        "ranking": build_replay(compare_at_random(Answer("ranking"))),
        "reproduction": build_replay(None),
    }
    backtests = {"1": build_backtest(1), "200": build_backtest(200, (3, 5, 90, 91, 92), MARKUP)}
    return {f"replay-{k}": replay_reports.render_html(v) for k, v in replays.items()} | {
        f"backtest-{k}": backtest_reports.render_html(v) for k, v in backtests.items()
    }
