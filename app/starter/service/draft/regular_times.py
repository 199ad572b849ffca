"""Warns about linked tables whose timestamps may mark the start of an aggregation period."""

from __future__ import annotations

import numpy as np

from tondo.app.starter.service.draft.measures import Ints
from tondo.app.starter.service.draft.tables import DraftColumn
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND

_MICROS_PER_UNIT = {"day": DAY, "hour": HOUR, "minute": MINUTE, "second": SECOND}
_DAYS_PER_PERIOD = {"": 0, "day": 1, "week": 7, "month": 31, "quarter": 92, "year": 366}
_ROUNDING_INTERVALS = {
    "hours": HOUR,
    **{f"{n} minutes": n * MINUTE for n in (30, 15, 10, 5)},
    "minutes": MINUTE,
}
_MIN_TIMESTAMPS = 3
_RARE_COUNT_RATIO, _MIN_REGULAR_FRACTION = 0.1, 0.8
_SPACING_TOLERANCE = 0.2
"""The allowed relative variation in period length, as between first business days."""


def regular_time_note(
    table: str, timestamps: DraftColumn, prediction_times: DraftColumn, period: str
) -> str:
    """Returns a leakage warning if timestamps seem to mark the start of an interval, or "".

    ``period`` is the delay already applied to the rows. Only longer intervals cause a warning.
    """
    starts = _drop_rare_times(timestamps.times)
    if len(starts) < _MIN_TIMESTAMPS:
        return ""
    gaps, delay = np.diff(starts), _DAYS_PER_PERIOD[period] * DAY
    spacing = float(np.median(gaps))
    is_regular = (
        np.abs(gaps - spacing) <= _SPACING_TOLERANCE * spacing
    ).mean() >= _MIN_REGULAR_FRACTION
    if not is_regular or spacing < max(SECOND, (1 + _SPACING_TOLERANCE) * delay):
        return "" if period else _rounding_note(table, timestamps, prediction_times)
    ages = (
        prediction_times.times
        - starts[np.searchsorted(starts, prediction_times.times, "right") - 1]
    )
    if not ((ages > delay) & (ages < spacing)).any():
        return ""  # no prediction sees a row in the course of its period
    unit, size = next((name, size) for name, size in _MICROS_PER_UNIT.items() if spacing >= size)
    count = round(spacing / size)
    interval = unit if count == 1 else f"{count} {unit}s"
    return (
        f"Check: {table} has rows about every {interval}. If a row covers the period that starts "
        f"at its {timestamps.name}, the model sees the future and the score is too high: store the "
        f"start of the next period in {timestamps.name}, and run init again."
    )


def _rounding_note(table: str, timestamps: DraftColumn, prediction_times: DraftColumn) -> str:
    """Returns a warning if timestamps appear rounded, even when most periods have no row."""
    for interval, size in _ROUNDING_INTERVALS.items():
        offsets, counts = np.unique(timestamps.times % size, return_counts=True)
        if counts.max() >= max(_MIN_TIMESTAMPS, _MIN_REGULAR_FRACTION * len(timestamps.times)):
            if (
                prediction_times.times % size == offsets[counts.argmax()]
            ).mean() >= _MIN_REGULAR_FRACTION:
                return ""
            return (
                f"Check: {table}.{timestamps.name} is rounded to {interval}. If it is rounded "
                "down, the model sees the future and the score is too high: "
                f"store the start of the next period in {timestamps.name}, and run init again."
            )
    return ""


def _drop_rare_times(times: Ints) -> Ints:
    """Returns the sorted distinct timestamps, omitting those with unusually few rows."""
    if not len(times):
        return times
    unique_times, counts = np.unique(times, return_counts=True)
    return np.asarray(
        unique_times[counts > _RARE_COUNT_RATIO * np.median(np.repeat(counts, counts))]
    )
