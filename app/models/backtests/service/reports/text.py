"""Formats a backtest for the terminal and as Markdown."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from tondo.app.reports.numbers import MISSING, format_interval, format_number, format_times
from tondo.app.reports.text import Table, to_markdown, to_terminal
from tondo.app.terminal.findings import format_findings
from tondo.app.terminal.text import format_count
from tondo.features.findings.results import read_findings
from tondo.training.backtest.results import BacktestEstimate, BacktestPeriod, BacktestResult
from tondo.training.evaluation_page.drawing import describe_metric

_Model = Literal["retrained", "never_retrained", "baseline"]
MODELS: tuple[_Model, ...] = ("retrained", "never_retrained", "baseline")
_MAX_MARKDOWN_PERIODS, _MAX_PERIOD_NOTES = 60, 5


def format_report(result: BacktestResult) -> str:
    """Formats a backtest for the terminal, where the conclusion stays in view if it comes last."""
    return to_terminal(
        [
            format_title(result),
            _period_table(result, result["periods"]),
            _period_notes(result),
            *summary_blocks(result),
            format_findings(read_findings(result)),
            result["conclusion"],
        ]
    )


def format_markdown(result: BacktestResult) -> str:
    """Formats a backtest for a pull request."""
    return to_markdown(
        format_title(result),
        [
            result["conclusion"],
            *summary_blocks(result),
            [*map(str, read_findings(result)), *_period_notes(result)],
            _period_table(result, result["periods"][-_MAX_MARKDOWN_PERIODS:]),
        ],
    )


def format_title(result: BacktestResult) -> str:
    """Names the model and how often it was retrained."""
    return f"Backtest of {result['family']}, retrained every {result['every']}"


def describe_scope(result: BacktestResult) -> str:
    """Says which periods and rows the summary covers."""
    summary, periods = result["summary"], format_count(len(result["periods"]), "period")
    if summary["periods"] < len(result["periods"]):
        periods = f"{summary['periods']:,} of {periods}"
    start, end = format_times([result["start"], result["end"]])
    return f"Tested on {format_count(summary['rows'], 'row')} in {periods}, from {start} to {end}."


def format_estimate(estimate: BacktestEstimate | None, *, signed: bool = False) -> str:
    """Formats a value, followed by its interval if that has a width."""
    if estimate is None:
        return MISSING
    value = format_number(estimate["value"], signed=signed, like=estimate["high"])
    if estimate["low"] == estimate["high"]:
        return value
    return f"{value} ({format_interval(estimate['low'], estimate['high'], signed=signed)})"


def summary_blocks(result: BacktestResult) -> tuple[Table, str]:
    """Returns the table of the three models, and a sentence about what it covers."""
    summary, title = result["summary"], describe_metric(result["metric"])[0]
    gains = None, summary["retraining_gain"], summary["baseline_gain"]
    rows = [
        [name.replace("_", " "), format_estimate(summary[name]), format_estimate(gain, signed=True)]
        for name, gain in zip(MODELS, gains, strict=True)
        if summary[name] is not None
    ]
    direction = "Higher" if result["higher_is_better"] else "Lower"
    baseline = f" The baseline is {result['baseline']}." if summary["baseline"] else ""
    return (
        Table(["Model", f"{title} (95% interval)", "Retrained is better by"], rows),
        f"{describe_scope(result)} {direction} is better.{baseline}" if rows else "",
    )


def _period_table(result: BacktestResult, periods: Sequence[BacktestPeriod]) -> Table:
    title = describe_metric(result["metric"])[0]
    rows = [
        [
            start if period["status"] == "scored" else f"{start} ({period['status']})",
            f"{period['rows']:,}",
            format_estimate(period["retrained"]),
            _format_value(period["never_retrained"]),
            _format_value(period["baseline"]),
            _format_value(period["retraining_gain"], signed=True),
        ]
        for start, period in zip(format_times([p["start"] for p in periods]), periods, strict=True)
    ]
    header = ["Period", "Rows", f"{title}, retrained", "Never retrained", "Baseline", "Gain"]
    is_complete = len(periods) == len(result["periods"])
    return Table(header, rows, "Periods" if is_complete else f"The last {len(periods)} periods")


def _format_value(estimate: BacktestEstimate | None, *, signed: bool = False) -> str:
    if estimate is None:
        return MISSING
    return format_number(estimate["value"], signed=signed, like=estimate["high"])


def _period_notes(result: BacktestResult) -> list[str]:
    periods, starts_by_note = result["periods"], dict[str, list[str]]()
    for start, period in zip(format_times([p["start"] for p in periods]), periods, strict=True):
        if period["note"]:
            starts_by_note.setdefault(period["note"], []).append(start)
    notes = [
        f"{first}{f' and {len(others):,} more' if others else ''}: {note}"
        for note, (first, *others) in starts_by_note.items()
    ]
    if omitted := notes[_MAX_PERIOD_NOTES:]:
        notes[_MAX_PERIOD_NOTES:] = [f"The page has {format_count(len(omitted), 'more note')}."]
    return notes
