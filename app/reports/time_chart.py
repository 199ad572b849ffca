"""Lays out charts over consecutive periods, which ``parts.html`` draws.

Positions are percentages, so that a chart fills any width while its text keeps its size.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import NamedTuple

from tondo.training.evaluation_page.charts import Axis

_MAX_TICKS = 6


class Estimate(NamedTuple):
    """A value, with its confidence interval if it has one."""

    value: float
    low: float | None = None
    high: float | None = None


@dataclass(frozen=True, slots=True)
class TimeSeries:
    """One value for each period, or None for a gap. ``kind`` is a CSS class."""

    name: str
    values: Sequence[Estimate | None]
    kind: str = "model"
    bars: bool = False

    def runs(self, *, with_interval: bool = False) -> list[list[tuple[int, Estimate]]]:
        """Splits the values, with their indexes, at the gaps. No line may bridge a gap."""
        points = [
            (index, point) if point and (point.low is not None or not with_interval) else None
            for index, point in enumerate(self.values)
        ]
        return [list(filter(None, run)) for exists, run in groupby(points, bool) if exists]


@dataclass(frozen=True, slots=True)
class TimeChart:
    """Series over the periods named in ``labels``. The first series is drawn on top."""

    title: str
    labels: Sequence[str]
    tooltips: Sequence[str]
    y: Axis
    series: Sequence[TimeSeries]
    reading: str = ""

    @property
    def step(self) -> float:
        """The width of a period."""
        return 100 / len(self.labels)

    @property
    def margin(self) -> int:
        """The width of the y axis in characters. The minimum keeps most charts aligned."""
        return max([5, *(len(self.y.text(tick)) for tick in self.y.ticks())])

    def across(self, index: float) -> float:
        """Returns the x position of a period's center."""
        return round((index + 0.5) * self.step, 2)

    def up(self, value: float | None) -> float:
        """Returns the y position of a value."""
        fraction = ((value or 0.0) - self.y.low) / (self.y.high - self.y.low)
        return round(100 - 100 * min(1.0, max(0.0, fraction)), 2)

    def ticks(self) -> list[int]:
        """Returns the periods to label, leaving room for the labels at both ends."""
        count = len(self.labels)
        stride = math.ceil(count / _MAX_TICKS)
        return [k for k in range((stride - 1) // 2, count, stride) if self.across(k) < 94]

    def line(self, series: TimeSeries) -> str:
        """Returns the SVG path through a series."""
        return "".join(self._path([(k, p.value) for k, p in run]) for run in series.runs())

    def band(self, series: TimeSeries) -> str:
        """Returns the SVG path around a series' intervals."""
        return "".join(
            self._path([(k, p.high) for k, p in run] + [(k, p.low) for k, p in run[::-1]]) + "Z"
            for run in series.runs(with_interval=True)
        )

    def _path(self, points: Sequence[tuple[int, float | None]]) -> str:
        return "M" + "L".join(f"{self.across(k)} {self.up(value)}" for k, value in points)
