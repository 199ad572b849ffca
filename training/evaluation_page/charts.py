"""Computes chart layouts, which the templates render as SVG."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field

Point = tuple[float, float]
_LEFT, _RIGHT, _TOP, _BOTTOM = 46, 340, 10, 208
"""The plot area's bounds within the 360x250 SVG view box."""
_TICK_COUNT = 5


@dataclass(frozen=True, slots=True)
class Axis:
    """A chart axis from ``low`` to ``high``, labeled in percent if ``is_share`` is set."""

    label: str
    low: float = 0.0
    high: float = 1.0
    is_share: bool = False

    def ticks(self) -> list[float]:
        """Returns evenly spaced round values for the ticks."""
        raw_step = (self.high - self.low) / _TICK_COUNT
        magnitude = 10 ** math.floor(math.log10(raw_step))
        step = min(
            (magnitude * k for k in (1, 2, 2.5, 5, 10) if magnitude * k >= raw_step),
            default=raw_step,
        )
        first_tick, last_tick = (
            math.ceil(self.low / step - 1e-9),
            math.floor(self.high / step + 1e-9),
        )
        return [step * k for k in range(first_tick, last_tick + 1)]

    def text(self, value: float) -> str:
        """Formats a tick label."""
        number = f"{value * 100:g}" if self.is_share else f"{value:,.10g}"
        return f"{float(number):g}%" if self.is_share else number


@dataclass(frozen=True, slots=True)
class Series:
    """A data series for the ``model``, or for a ``reference`` to compare it with.

    It is drawn as a line, optionally with ``dots`` at each point, or as ``bars`` from zero.
    """

    name: str
    points: Sequence[Point]
    kind: str = "model"
    dots: bool = False
    bars: bool = False


@dataclass(frozen=True, slots=True)
class VerticalMarker:
    """A vertical line at ``x``, styled by the CSS class ``kind``."""

    x: float
    text: str = ""
    kind: str = ""


@dataclass(frozen=True, slots=True)
class Chart:
    """A chart with a title, axes, data series and a caption (``reading``)."""

    title: str
    x: Axis
    y: Axis
    series: Sequence[Series]
    reading: str = ""
    marks: Sequence[VerticalMarker] = field(default=())

    def across(self, value: float) -> float:
        """Converts a value to an SVG x coordinate."""
        return _to_coordinate(value, self.x, _LEFT, _RIGHT)

    def up(self, value: float) -> float:
        """Converts a value to an SVG y coordinate."""
        return _to_coordinate(value, self.y, _BOTTOM, _TOP)

    def path(self, series: Series) -> str:
        """Returns the SVG path through a series' points."""
        return "M" + "L".join(f"{self.across(x)} {self.up(y)}" for x, y in series.points)

    @property
    def bar_width(self) -> float:
        """The width of each bar, excluding the gap between bars."""
        count = max((len(series.points) for series in self.series if series.bars), default=1)
        return round((_RIGHT - _LEFT) / (count + 1) * 0.86, 1)


def fit_axis(label: str, values: Sequence[float], *, is_share: bool = False) -> Axis:
    """Returns an axis that covers the values, with a little padding."""
    low, high = min(values), max(values)
    padding = (high - low) * 0.05 or abs(high) * 0.1 or 1.0
    lower_bound = 0.0 if low >= 0 and low < high / 2 else low - padding
    return Axis(
        label, lower_bound, min(1.0, high + padding) if is_share else high + padding, is_share
    )


def _to_coordinate(value: float, axis: Axis, start: int, end: int) -> float:
    fraction = (value - axis.low) / (axis.high - axis.low)
    return round(start + min(1.0, max(0.0, fraction)) * (end - start), 1)
