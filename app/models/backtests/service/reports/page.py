"""Renders a backtest as a self-contained HTML page, or as a summary with its first chart."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path

from tondo.app.models.backtests.service.reports.text import (
    MODELS,
    describe_scope,
    format_estimate,
    format_title,
    summary_blocks,
)
from tondo.app.reports.numbers import format_number, format_times
from tondo.app.reports.pages import render_page
from tondo.app.reports.summary import Summary
from tondo.app.reports.time_chart import Estimate, TimeChart, TimeSeries
from tondo.app.terminal.text import format_count
from tondo.features.findings.results import read_findings
from tondo.training.backtest.results import BacktestEstimate, BacktestPeriod, BacktestResult
from tondo.training.evaluation_page.charts import Axis, fit_axis
from tondo.training.evaluation_page.drawing import describe_metric


def render_html(result: BacktestResult) -> str:
    """Renders the page."""
    title, meaning = describe_metric(result["metric"])
    starts = format_times([period["start"] for period in result["periods"]])
    first_training = result["never_retrained_at"]
    return render_page(
        Path(__file__).with_name("backtest.html"),
        **result,
        warnings=[*map(str, read_findings(result))],
        metric_title=title,
        metric_meaning=meaning,
        badge=_badge(result),
        scope=describe_scope(result),
        first_training=first_training and format_times([first_training])[0],
        period_rows=list(zip(starts, result["periods"], strict=True)),
        charts=_charts(result, title, starts),
    )


def summarize(result: BacktestResult) -> Summary:
    """Returns the conclusion, the three models' metrics and the chart of the periods."""
    starts = format_times([period["start"] for period in result["periods"]])
    chart = next(iter(_charts(result, describe_metric(result["metric"])[0], starts)), None)
    table, scope = summary_blocks(result)
    return Summary(format_title(result), [result["conclusion"], scope], table, chart)


def _badge(result: BacktestResult) -> tuple[str, str]:
    """Returns the conclusion in a few words, and its CSS class."""
    summary = result["summary"]
    gain, baseline_gain = summary["retraining_gain"], summary["baseline_gain"]
    if summary["retrained"] is None:
        return "No period was scored", ""
    if baseline_gain and baseline_gain["low"] is not None and baseline_gain["low"] <= 0:
        is_worse = (baseline_gain["high"] or 0) < 0
        return f"{'Worse' if is_worse else 'Not clearly better'} than the baseline", ""
    if summary["periods"] < 2 or gain is None or gain["low"] is None or gain["high"] is None:
        return "Too little data to judge retraining", "neutral"
    if gain["low"] > 0:
        return "Retraining helps", "good"
    if gain["high"] < 0:
        return "Retraining hurts", ""
    return "No clear gain from retraining", "neutral"


def _charts(result: BacktestResult, title: str, starts: Sequence[str]) -> list[TimeChart]:
    periods, summary = result["periods"], result["summary"]
    if summary["retrained"] is None:
        return []
    tooltips = list(map(_tooltip, starts, periods))

    def chart(heading: str, axis: Axis, series: list[TimeSeries], reading: str) -> TimeChart:
        return TimeChart(heading, starts, tooltips, axis, series, reading)

    models = [
        _series(name.replace("_", " "), (period[name] for period in periods), kind)
        for name, kind in zip(MODELS, ("model", "other", "reference"), strict=True)
        # In the first period, the model that is never retrained is the same model.
        if summary[name] is not None and (kind != "other" or summary["periods"] > 1)
    ]
    direction = "Higher" if result["higher_is_better"] else "Lower"
    reading = f"{direction} is better. The band is the retrained model's 95% confidence interval."
    if (
        summary["baseline"]
        and summary["periods"] > 1
        and _is_distant_constant(models[-1], models[:-1])
    ):
        models.pop()
        level = format_number(summary["baseline"]["value"])
        reading += f" The baseline is off the chart, at {level} in every period."
    charts = [chart(f"{title} by period", fit_axis(title, _extent(models)), models, reading)]
    if summary["periods"] < 2:
        return charts
    gains = [_series("retrained vs. never retrained", (p["retraining_gain"] for p in periods))]
    if values := _extent(gains):
        reading = (
            "Above zero, the retrained model is better. Both models score the same rows, so this "
            "interval is usually narrower."
        )
        axis = fit_axis(f"gain in {title}", [0.0, *values])
        charts.append(chart("Gain from retraining", axis, gains, reading))
    means = [None if p["mean_label"] is None else Estimate(p["mean_label"]) for p in periods]
    labels = [TimeSeries("scored rows", means)]
    if values := _extent(labels):
        is_share = result["answer"] == "probability"
        name = "positive rate" if is_share else "mean label"
        reading = (
            "A shift in the labels can move the metric even if the model is as good as before."
        )
        axis = fit_axis(name, [0.0, *values], is_share=is_share)
        charts.append(chart(f"{name.capitalize()} by period", axis, labels, reading))
    return charts


def _series(
    name: str, estimates: Iterable[BacktestEstimate | None], kind: str = "model"
) -> TimeSeries:
    points = [None if e is None else Estimate(e["value"], e["low"], e["high"]) for e in estimates]
    if kind != "model":  # overlapping bands cannot be told apart
        points = [point and Estimate(point.value) for point in points]
    return TimeSeries(name, points, kind)


def _is_distant_constant(baseline: TimeSeries, models: Sequence[TimeSeries]) -> bool:
    """Returns whether a flat line, such as an AUC of 0.5, would squeeze the models together."""
    levels, values = _extent([baseline]), _extent(models)
    span = max(levels + values) - min(levels + values)
    return len(set(levels)) == 1 and span > 3 * (max(values) - min(values))


def _extent(series: Sequence[TimeSeries]) -> list[float]:
    """Returns the values that the axis must cover.

    A period with a few rows has a huge interval, which is cut off so that the rest stays legible.
    """
    points = [point for line in series for point in line.values if point]
    bounds = [(p.value, bound) for p in points for bound in (p.low, p.high) if bound is not None]
    margins = sorted(abs(bound - value) for value, bound in bounds if bound != value)
    reach = 3 * margins[len(margins) // 2] if margins else 0.0
    clipped = [min(max(bound, value - reach), value + reach) for value, bound in bounds]
    return [*(point.value for point in points), *clipped]


def _tooltip(start: str, period: BacktestPeriod) -> str:
    lines = [
        f"{start}: {format_count(period['rows'], 'row')}",
        *(f"{name.replace('_', ' ')}: {format_estimate(period[name])}" for name in MODELS),
        f"gain: {format_estimate(period['retraining_gain'], signed=True)}",
        f"mean label: {format_number(period['mean_label'])}",
        period["note"],
    ]
    return "\n".join(lines).strip()
