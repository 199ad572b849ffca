"""Result types of backtest operations. ``tondo.training.backtest.results`` has the report."""

from typing import TypedDict


class BacktestPredictions(TypedDict):
    """The file with a backtest's scored rows."""

    rows: int
    out: str
