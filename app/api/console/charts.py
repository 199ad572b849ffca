"""Server-rendered time series charts."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from tondo.app.api.recent_metrics import Labels, MetricLine
from tondo.app.monitoring.diagnostics import MetricDescription
from tondo.app.monitoring.slo import BUCKET_SIZE, SloCounts
from tondo.features.durations import MINUTE
from tondo.training.evaluation_page.charts import Axis, Chart, Series, fit_axis

LINE_COLORS = ("model", "second", "third", "fourth", "fifth", "sixth")
"""The CSS classes for chart lines, in order of use."""
_TICK_STEPS_MINUTES = (1, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440, 2880, 10080, 43200)
_MINUTES_PER_DAY = 1440
_MAX_LABEL_LENGTH = 40
_TARGET_TICK_COUNT = 5


@dataclass(frozen=True, slots=True)
class TimeAxis(Axis):
    """A chart's time axis, in minutes since the Unix epoch (UTC)."""

    def ticks(self) -> list[float]:
        """Returns evenly spaced tick positions, aligned to round time intervals."""
        min_step = (self.high - self.low) / _TARGET_TICK_COUNT
        step = next(
            (minutes for minutes in _TICK_STEPS_MINUTES if minutes >= min_step),
            _TICK_STEPS_MINUTES[-1],
        )
        first_index = -int(-self.low // step)
        return [float(k * step) for k in range(first_index, int(self.high // step) + 1)]

    def text(self, value: float) -> str:
        """Formats a tick as a time of day, or as a date if the axis spans over two days."""
        tick_time = datetime.fromtimestamp(value * 60, UTC)
        return (
            f"{tick_time:%H:%M}"
            if self.high - self.low <= 2 * _MINUTES_PER_DAY
            else f"{tick_time:%b} {tick_time.day}"
        )


def build_time_chart(
    title: str, unit: str, lines: Iterable[MetricLine], *, is_share: bool = False
) -> Chart | None:
    """Builds a time series chart, or returns None if no line has at least two points.

    If there are more lines than colors, only the lines with the highest peaks are drawn.
    """
    plot_lines = [line for line in lines if len(line.points) > 1]
    if not plot_lines:
        return None
    if len(plot_lines) > len(LINE_COLORS):
        plot_lines = sorted(plot_lines, key=lambda line: -max(y for _, y in line.points))[
            : len(LINE_COLORS)
        ]
    all_series = [
        Series(
            " ".join(map(_shorten_label, line.labels)) or "all",
            [(timestamp / MINUTE, y) for timestamp, y in line.points],
            color,
        )
        for line, color in zip(plot_lines, LINE_COLORS, strict=False)
    ]
    times = [x for series in all_series for x, _ in series.points]
    max_value = max(y for series in all_series for _, y in series.points)
    x_axis = TimeAxis("", min(times), max(times))
    y_axis = fit_axis(unit, [0.0, max_value or 1.0], is_share=is_share)
    return Chart(title, x_axis, y_axis, all_series)


def merge_lines(lines: Iterable[MetricLine], group_by: Callable[[Labels], str]) -> list[MetricLine]:
    """Groups time series by ``group_by(labels)`` and sums each group."""
    totals: defaultdict[str, defaultdict[int, float]] = defaultdict(lambda: defaultdict(float))
    for line in lines:
        for timestamp, value in line.points:
            totals[group_by(line.labels)][timestamp] += value
    return [
        MetricLine((label,), tuple(sorted(points.items())))
        for label, points in sorted(totals.items())
    ]


def build_slo_charts(history: Sequence[tuple[int, SloCounts]], now: int) -> list[Chart]:
    """Charts a model's request rate and the fractions of failed and late requests."""
    history = [
        (timestamp, counts) for timestamp, counts in history if timestamp + BUCKET_SIZE <= now
    ]
    rates = [(timestamp, counts.requests / (BUCKET_SIZE / MINUTE)) for timestamp, counts in history]
    failed_fractions = [
        (timestamp, counts.failed / max(1, counts.requests)) for timestamp, counts in history
    ]
    late_fractions = [
        (timestamp, counts.late / max(1, counts.answered)) for timestamp, counts in history
    ]
    fraction_lines = [
        MetricLine(("late",), tuple(late_fractions)),
        MetricLine(("failed",), tuple(failed_fractions)),
    ]
    charts = [
        build_time_chart("Requests", "per minute", [MetricLine(("requests",), tuple(rates))]),
        build_time_chart("Failed or late", "of all requests", fraction_lines, is_share=True),
    ]
    return [chart for chart in charts if chart is not None]


def build_metric_charts(
    metrics: Mapping[str, MetricDescription], lines: Mapping[str, Sequence[MetricLine]]
) -> Iterator[Chart]:
    """Yields a chart for each metric that has data."""
    for name, metric in metrics.items():
        unit, scale = _DISPLAY_UNITS.get(metric["unit"], (metric["unit"], 1.0))
        chart = build_time_chart(
            metric["says"], unit, [_scale_line(line, scale) for line in lines[name]]
        )
        if chart is not None:
            yield chart


def _scale_line(line: MetricLine, scale: float) -> MetricLine:
    return MetricLine(
        line.labels, tuple((timestamp, value * scale) for timestamp, value in line.points)
    )


def _shorten_label(label: str) -> str:
    """Truncates a long label, which is usually an id, to its first eight characters."""
    return label if len(label) <= _MAX_LABEL_LENGTH else label[:8]


_DISPLAY_UNITS = {
    "bytes": ("MB", 1e-6),
    "ops": ("per second", 1.0),
    "percentunit": ("share", 1.0),
    "reqps": ("per second", 1.0),
    "s": ("seconds", 1.0),
    "short": ("", 1.0),
}
"""The display name and scale factor for each metric unit."""
