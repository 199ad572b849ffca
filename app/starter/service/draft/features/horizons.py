"""Works out which rows a forecast may see: those at least ``--ahead`` old."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from tondo.app.starter.service.draft.profile.measures import key_codes
from tondo.app.starter.service.draft.profile.periods import (
    MEAN_MONTH,
    aligned_period,
    format_duration_words,
    regular_step,
    time_span,
)
from tondo.app.starter.service.draft.source_text import render_duration
from tondo.app.starter.service.draft.tables import DraftColumn
from tondo.app.starter.service.draft.target.main_table import MainTable
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.findings import Finding

_MAX_GAP_FRACTION = 0.01
_MONTH_TOLERANCE = 0.1
"""The fraction of a step by which 31 days or 366 days exceed the mean month or year."""


@dataclass(frozen=True, slots=True)
class Horizon:
    """How far a forecast looks ahead. All lengths are in µs.

    Attributes:
        step: The distance between the rows of a series, or 0 if they are irregular.
        steps: How many steps back the newest visible row is.
        age: The minimum age of a visible row.
        margin: A lag hides rows of exactly its age, so it is this much shorter than ``age``.
        counts_rows: Whether features count rows back from a series' last one. They then have the
            same values whenever a forecast is requested, but need series without gaps.
    """

    step: int
    steps: int
    age: int
    margin: int
    counts_rows: bool

    @property
    def lag(self) -> int:
        """The lag of the feature service."""
        return self.age - self.margin

    def render_lag(self, prefix: str = "f.") -> str:
        """Returns the lag as Python source."""
        return " - ".join(render_duration(length, prefix) for length in (self.age, self.margin))


def plan_horizon(main: MainTable, ahead: int) -> Horizon:
    """Returns the horizon for the main table's series."""
    times = main.table.columns[main.time]
    step, has_dates = regular_step(times), bool(aligned_period(times, main.table.zone))
    age = math.ceil(ahead / DAY) * DAY if has_dates else ahead
    steps = math.ceil(ahead / step) if step else 0
    if step and step % MEAN_MONTH == 0:  # so that February is as long ago as any other month
        steps = max(1, math.ceil(ahead / step - _MONTH_TOLERANCE))
        grid = np.unique(times.times)
        shortest = (grid[steps:] - grid[:-steps]).min(initial=age)
        age = min(age, round(shortest / DAY) * DAY)
    # Half a day keeps dates apart even when the clocks change.
    margin = min(age, 12 * HOUR if has_dates else SECOND)
    return Horizon(step, steps, int(age), int(margin), bool(step) and _is_complete(main, step))


def _is_complete(main: MainTable, step: int) -> bool:
    """Checks whether nearly every labeled row is one step after the previous one of its series."""
    times, series = main.table.columns[main.time].floats, key_codes(main.table, main.series)
    rows = np.flatnonzero(~np.isnan(times + main.outcome.column.floats))
    rows = rows[np.lexsort((times[rows], series[rows]))]
    steps = np.rint(np.diff(times[rows]) / step)[np.diff(series[rows]) == 0]
    return bool((steps != 1).sum() <= _MAX_GAP_FRACTION * len(steps))


def horizon_findings(horizon: Horizon, times: DraftColumn, ahead: int) -> Iterator[Finding]:
    """Warns about a horizon that does not fit the data."""
    words = format_duration_words(ahead)
    if ahead < HOUR and horizon.step >= DAY:
        hint = f"The unit m is minutes; for months, pass --ahead {30 * max(1, ahead // MINUTE)}d."
        yield Finding("suspicious-value", f"--ahead is {words}, but the rows are days apart", hint)
    elif ahead > time_span(times) / 2:
        message = f"--ahead is {words}, so most rows have no history to learn from"
        yield Finding("suspicious-value", message, "Add earlier rows, or shorten --ahead.")
