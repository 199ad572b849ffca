"""The result of a backtest. Times are RFC 3339 in UTC, and ranges exclude their end."""

from typing import Literal, TypedDict

from tondo.features.findings.finding import FindingData

PeriodStatus = Literal["scored", "partial", "immature", "empty", "undefined", "untrainable"]
"""The outcome of a period.

- ``scored``: all of its rows were scored.
- ``partial``: only a part was scored, because the data ends or the other labels are not complete.
- ``immature``: its labels are not complete yet, except perhaps for the quick outcomes.
- ``empty``: it has no labeled rows.
- ``undefined``: its rows were scored, but the metric is undefined, as AUC is for one class.
- ``untrainable``: no model could be trained on the rows known at its start.
"""


class BacktestEstimate(TypedDict):
    """A value and its 95% confidence interval, which is None if there are too few rows."""

    value: float
    low: float | None
    high: float | None


class BacktestScores(TypedDict):
    """The metric of three models on the same rows, and their paired differences.

    A gain is positive if the retrained model is better, whichever way the metric points.
    None means that the value is undefined or was not measured.
    """

    retrained: BacktestEstimate | None
    never_retrained: BacktestEstimate | None
    baseline: BacktestEstimate | None
    retraining_gain: BacktestEstimate | None
    baseline_gain: BacktestEstimate | None


class BacktestRows(TypedDict):
    """The number of rows in a split, and the times of the first and the last one."""

    rows: int
    first: str | None
    last: str | None


class BacktestModel(TypedDict):
    """The model of one fold, and the rows that it learned from."""

    digest: str
    train: BacktestRows
    validate: BacktestRows
    rounds: int


class BacktestPeriod(BacktestScores):
    """One fold: a model trained at ``start``, and its scores on the rows until ``end``."""

    start: str
    end: str
    status: PeriodStatus
    note: str  # a sentence that explains any status but "scored"
    rows: int
    mean_label: float | None
    model: BacktestModel | None


class BacktestSummary(BacktestScores):
    """The means over the ``periods`` periods that have a metric, weighted by their rows.

    ``retraining_gain`` is the difference of the two means, so it includes the first period,
    in which both models are the same.
    """

    periods: int
    rows: int


class BacktestResult(TypedDict):
    """A model's metric over time, had it been retrained at the start of every period."""

    family: str
    answer: str
    metric: str
    higher_is_better: bool
    every: str  # such as "7d"
    start: str
    end: str
    training_rows: str  # a sentence about the rows that each fold learns from
    baseline: str  # the best naive rule, such as "the last known label"
    intervals: str  # a sentence about the confidence intervals
    never_retrained_at: str | None  # the date of the first fold that could be trained
    periods: list[BacktestPeriod]
    summary: BacktestSummary
    conclusion: str  # a sentence about the gain from retraining
    findings: list[FindingData]
    resumed_folds: int
    on_ray: bool
    seconds: float
    predictions: str | None  # the Parquet file of scored rows, if one was requested
