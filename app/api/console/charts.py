"""Charts of what happened lately, drawn by the server."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from tondo.app.api.recent_metrics import Labels, Line
from tondo.app.diagnostics.service.dashboards import MetricDescription
from tondo.app.slo.policy.service_levels import Counts
from tondo.app.slo.service.ledger import SPAN
from tondo.features.durations import MINUTE
from tondo.training.evaluation_page.charts import Axis, Chart, Series, axis_of

COLOURS = ("model", "second", "third", "fourth", "fifth", "sixth")
"""The classes of lines, in the order in which they are used."""
_STEPS = (1, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440, 2880, 10080, 43200)
_DAY = 1440
_LONGEST = 40
_TICKS = 5


@dataclass(frozen=True, slots=True)
class TimeAxis(Axis):
    """An axis of minutes since 1970, in UTC."""

    def ticks(self) -> list[float]:
        """Round times at equal distances."""
        rough = (self.high - self.low) / _TICKS
        step = next((each for each in _STEPS if each >= rough), _STEPS[-1])
        first = -int(-self.low // step)
        return [float(k * step) for k in range(first, int(self.high // step) + 1)]

    def text(self, value: float) -> str:
        """The time of day, or the day if the axis is long."""
        at = datetime.fromtimestamp(value * 60, UTC)
        return f"{at:%H:%M}" if self.high - self.low <= 2 * _DAY else f"{at:%b} {at.day}"


def over_time(
    title: str, unit: str, lines: Iterable[Line], *, is_share: bool = False
) -> Chart | None:
    """A chart of lines over time, the highest ones if there are many; None without two points."""
    chosen = [line for line in lines if len(line.points) > 1]
    if not chosen:
        return None
    if len(chosen) > len(COLOURS):
        chosen = sorted(chosen, key=lambda line: -max(y for _, y in line.points))[: len(COLOURS)]
    drawn = [
        Series(
            " ".join(map(_brief, line.labels)) or "all",
            [(at / MINUTE, y) for at, y in line.points],
            colour,
        )
        for line, colour in zip(chosen, COLOURS, strict=False)
    ]
    times = [x for series in drawn for x, _ in series.points]
    highest = max(y for series in drawn for _, y in series.points)
    across = TimeAxis("", min(times), max(times))
    up = axis_of(unit, [0.0, highest or 1.0], is_share=is_share)
    return Chart(title, across, up, drawn)


def merged(lines: Iterable[Line], name: Callable[[Labels], str]) -> list[Line]:
    """The sums of all lines that get the same name."""
    found: defaultdict[str, defaultdict[int, float]] = defaultdict(lambda: defaultdict(float))
    for line in lines:
        for at, value in line.points:
            found[name(line.labels)][at] += value
    return [Line((each,), tuple(sorted(points.items()))) for each, points in sorted(found.items())]


def levels(course: Sequence[tuple[int, Counts]], now: int) -> list[Chart]:
    """How the requests to a model ended: their number, and the shares that failed or were late."""
    course = [(at, each) for at, each in course if at + SPAN <= now]
    rates = [(at, each.requests / (SPAN / MINUTE)) for at, each in course]
    failed = [(at, each.failed / max(1, each.requests)) for at, each in course]
    late = [(at, each.late / max(1, each.answered)) for at, each in course]
    shares = [Line(("late",), tuple(late)), Line(("failed",), tuple(failed))]
    drawn = [
        over_time("Requests", "per minute", [Line(("requests",), tuple(rates))]),
        over_time("Failed or late", "of all requests", shares, is_share=True),
    ]
    return [chart for chart in drawn if chart is not None]


def panels(
    metrics: Mapping[str, MetricDescription], lines: Mapping[str, Sequence[Line]]
) -> Iterator[Chart]:
    """A chart for each of these metrics that has data."""
    for name, about in metrics.items():
        unit, scale = _UNITS.get(about["unit"], (about["unit"], 1.0))
        chart = over_time(about["says"], unit, [_scaled(line, scale) for line in lines[name]])
        if chart is not None:
            yield chart


def _scaled(line: Line, scale: float) -> Line:
    return Line(line.labels, tuple((at, value * scale) for at, value in line.points))


def _brief(label: str) -> str:
    """A label, or the beginning of an id that nobody reads."""
    return label if len(label) <= _LONGEST else label[:8]


_UNITS = {
    "bytes": ("MB", 1e-6),
    "ops": ("per second", 1.0),
    "percentunit": ("share", 1.0),
    "reqps": ("per second", 1.0),
    "s": ("seconds", 1.0),
    "short": ("", 1.0),
}
"""The units of the metrics as people read them, and by what to multiply the values."""
