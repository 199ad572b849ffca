"""Renders a replay as a self-contained HTML page, or as a summary with its first chart."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from typing import Literal

from tondo.app.reports.numbers import format_times
from tondo.app.reports.pages import render_page
from tondo.app.reports.summary import Summary
from tondo.app.reports.time_chart import Estimate, TimeChart, TimeSeries
from tondo.app.serving.replay.results import LOG_GAPS_NOTE, ReplayReport
from tondo.app.serving.replay.service.reports import sentences
from tondo.app.serving.replay.service.reports.text import summarize_verdict
from tondo.app.terminal.text import format_count
from tondo.app.times import format_time, parse_time
from tondo.training.comparison.results import ReplayComparison
from tondo.training.evaluation_page.charts import fit_axis


def render_html(report: ReplayReport) -> str:
    """Renders the page. It contains the keys and feature values of the largest changes."""
    comparison = report["comparison"]
    if comparison is not None and not comparison["rows"]:
        comparison = None
    segments = groupby(comparison["segments"] if comparison else [], lambda row: row["column"])
    return render_page(
        Path(__file__).with_name("replay.html"),
        report=report,
        comparison=comparison,
        log_gaps=LOG_GAPS_NOTE,
        sentences=sentences,
        segments={column: list(rows) for column, rows in segments},
        charts=list(_charts(comparison)) if comparison else [],
        served="; ".join(
            f"version {row['version']} ({row['arm']}): {format_count(row['rows'], 'row')}"
            for row in report["versions"]
        ),
    )


def summarize(report: ReplayReport) -> Summary:
    """Returns the verdict, and the chart of the changes if they vary over time."""
    chart = next(_charts(report["comparison"]), None) if report["comparison"] else None
    return replace(summarize_verdict(report), chart=chart)


def _charts(comparison: ReplayComparison) -> Iterator[TimeChart]:
    """Yields a chart for each count that can vary over time."""
    if len(comparison["periods"]) < 2:
        return
    if 0 < comparison["changed"] < comparison["rows"]:
        yield _chart(comparison, "changed", "Changed predictions")
    if (decisions := comparison["decisions"]) and decisions["changed"]:
        title = "Changed decisions" if decisions["unit"] == "row" else "Moved top items"
        yield _chart(comparison, "decisions", title)


def _chart(
    comparison: ReplayComparison, count: Literal["changed", "decisions"], title: str
) -> TimeChart:
    by_start = {parse_time(period["start"]): period for period in comparison["periods"]}
    starts = range(min(by_start), max(by_start) + 1, comparison["period"])
    labels, periods = format_times(list(map(format_time, starts))), list(map(by_start.get, starts))
    shares = [Estimate(p[count] / p["rows"]) if p else None for p in periods]
    tooltips = [
        f"{label}: {p[count]:,} of {p['rows']:,}" if p else f"{label}: no requests"
        for label, p in zip(labels, periods, strict=True)
    ]
    empty = periods.count(None)
    return TimeChart(
        f"{title} over time",
        labels,
        tooltips,
        fit_axis("share of rows", [0.0, *(s.value for s in shares if s)], is_share=True),
        [TimeSeries(title.lower(), shares, bars=True)],
        f"{empty} of these {len(periods)} periods had no requests." if empty else "",
    )
