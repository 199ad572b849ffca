"""Aligns lags and windows for monthly, quarterly and yearly series.

Months vary in length, so a 30-day window includes the previous row in some months but not in
others. Placing the boundary halfway between two rows keeps the row count constant.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from tondo.app.starter.service.draft.future_times import plausible_time_mask
from tondo.app.starter.service.draft.measures import key_codes, to_floats
from tondo.app.starter.service.draft.tables import Table
from tondo.app.starter.service.draft.views import HistoryView
from tondo.features.durations import DAY
from tondo.training.package.arrays import Floats

_MONTH = 365.25 * DAY / 12
_FIXED_DATE_TOLERANCE, _WEEKDAY_TOLERANCE = 3 * DAY, 7 * DAY
"""Allowed deviation from the mean month length, for fixed dates and for fixed weekdays."""
_FEBRUARY_SHORTFALL = 2.5 * DAY
_MIN_WHOLE_MONTH_FRACTION = 0.9


def step_lengths(table: Table, key: Sequence[str], time: str) -> Floats:
    """Returns the intervals (µs) between consecutive times in each series."""
    codes, times = key_codes(table, key), to_floats(table.columns[time])
    rows = np.flatnonzero((codes >= 0) & plausible_time_mask(times))
    rows = rows[np.lexsort((times[rows], codes[rows]))]
    lengths = np.diff(times[rows])[np.diff(codes[rows]) == 0]
    return np.asarray(lengths[lengths > 0])


def calendar_aligned_lag(lengths: Floats, horizon: int) -> int:
    """Returns a lag of at least ``horizon`` (µs) that always spans the same number of steps."""
    if not (step := _months_per_step(lengths) * _MONTH):
        return horizon
    has_fixed_dates = np.quantile(_month_deviations(lengths), 0.99) <= _FEBRUARY_SHORTFALL
    steps = round(horizon / step)
    if not steps or abs(horizon - steps * step) > (
        _FIXED_DATE_TOLERANCE if has_fixed_dates else _WEEKDAY_TOLERANCE
    ):
        return horizon
    return _round_to_days((steps + 0.5) * step)


def align_windows_to_calendar(
    history: HistoryView, main_table: Table, time: str, lag: int
) -> HistoryView:
    """Moves window boundaries midway between rows if both tables use calendar intervals."""
    if not history.windows:
        return history
    months = _months_per_step(step_lengths(history.table, history.keys, history.time))
    if not months:
        return history
    lengths = step_lengths(main_table, history.columns, time)
    if not len(lengths):  # each entity is predicted once
        lengths = np.diff(np.unique(main_table.columns[time].times)).astype(np.float64)
    if not (main_months := _months_per_step(lengths)):
        return history
    step, shared_step = months * _MONTH, math.gcd(months, main_months) * _MONTH
    midpoint_offset = shared_step / 2 - lag % shared_step
    counts = dict.fromkeys(max(1, round(window / step)) for window in history.windows)
    return replace(
        history, windows=[_round_to_days(count * step + midpoint_offset) for count in counts]
    )


def _months_per_step(lengths: Floats) -> int:
    """Returns the typical row interval in months, or 0 if it is not whole calendar months."""
    is_whole_months = (lengths > _MONTH / 2) & (_month_deviations(lengths) < _WEEKDAY_TOLERANCE)
    if not len(lengths) or is_whole_months.mean() < _MIN_WHOLE_MONTH_FRACTION:
        return 0
    if 28 <= np.gcd.reduce(np.rint(lengths / DAY).astype(np.int64)) < 365:
        return 0
    return int(np.bincount(np.rint(lengths[is_whole_months] / _MONTH).astype(np.int64)).argmax())


def _month_deviations(lengths: Floats) -> Floats:
    return np.asarray(np.abs(lengths - np.rint(lengths / _MONTH) * _MONTH))


def _round_to_days(length: float) -> int:
    return round(length / DAY) * DAY
