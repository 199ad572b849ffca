"""Measures backtests and replays against the plain work that they cannot avoid."""

from __future__ import annotations

import tempfile
from pathlib import Path

from tondo.app.installation.compose import Platform
from tondo.examples.bench.history import backtest, replay
from tondo.examples.bench.registry import BASELINES
from tondo.examples.bench.report import Json, build_report, resolve_size

REQUEST_COUNT = 1_000_000


def run(platform: Platform, size: int | None = None) -> Json:
    """Replays ``size`` logged requests, and backtests a model on a quarter as many rows."""
    requests = resolve_size(size, REQUEST_COUNT, 10_000, "requests")
    with tempfile.TemporaryDirectory() as folder:
        values, ratios = backtest.measure(Path(folder), requests // 4)
        replay_values, replay_ratios = replay.measure(Path(folder), requests, backtest.SEED)
    return build_report(
        "replay",
        seed=backtest.SEED,
        baseline=BASELINES["replay"],
        values=replay_values | values,
        ratios=replay_ratios | ratios,
        packages=("xgboost",),
    )
