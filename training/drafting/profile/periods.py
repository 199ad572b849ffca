"""Describes the times of a table: their range, their rounding and their spacing."""

from __future__ import annotations

import math

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.durations import DAY, HOUR, MILLISECOND, MINUTE, SECOND
from tondo.features.system.clock import SystemClock
from tondo.features.values.distinct import sorted_distinct
from tondo.training.drafting.tables import DraftColumn, Floats, Ints, Mask

MEAN_MONTH = 1461 * int(DAY) // 48
_MIN_WEEKS = 3


def plausible_time_mask(times: Ints | Floats) -> Mask:
    """Returns a mask of event times (µs) that excludes placeholders like 9999-12-31.

    If all times are over a year in the future, they are assumed to be shifted and all are accepted.
    """
    is_in_range = times <= SystemClock().now() + 365 * DAY
    return is_in_range if is_in_range.any() else ~np.isnan(times)


def drop_placeholder_times(times: Ints) -> Ints:
    """Filters out placeholder timestamps such as 1900-01-01 and 9999-12-31."""
    times = times[plausible_time_mask(times)]
    unique_times = sorted_distinct(times)
    if len(unique_times) < 20 or unique_times[1] - unique_times[0] < max(
        3650 * DAY, 2 * int(np.ptp(unique_times[1:]))
    ):
        return times
    return np.extract(times > unique_times[0], times)


def aligned_period(times: DraftColumn, zone: str) -> str:
    """Returns the longest period (year to day) to which all times are aligned, or ""."""
    timestamps = pa.array(sorted_distinct(times.times), pa.timestamp("us", zone))
    local_times = np.asarray(pc.local_timestamp(timestamps))
    days = local_times.astype("datetime64[D]")
    if (days != local_times).any():
        return ""
    for period, unit in (("year", "Y"), ("quarter", "3M"), ("month", "M")):
        if len(days) > 1 and (days.astype(f"datetime64[{unit}]") == days).all():
            return period
    is_weekly = len(days) >= _MIN_WEEKS and not np.ptp(days.astype(np.int64) % 7)
    return "week" if is_weekly else "day"


def time_span(times: DraftColumn) -> int:
    """Returns the time (µs) from the first row to the last, ignoring placeholders."""
    return int(np.ptp(drop_placeholder_times(times.times)))


def regular_step(times: DraftColumn) -> int:
    """Returns the usual distance (µs) between distinct times, or 0 if they are irregular.

    Calendar months, quarters and years are multiples of ``MEAN_MONTH``.
    """
    gaps = np.diff(sorted_distinct(drop_placeholder_times(times.times)))
    if not len(gaps):
        return 0
    step = int(np.quantile(gaps, 0.5, method="lower"))
    if (np.abs(gaps - step) <= 0.12 * step).mean() < 0.5:  # February is that much shorter
        return 0
    months = round(step / MEAN_MONTH)
    if months and abs(step - months * MEAN_MONTH) < 3 * DAY and (np.rint(gaps / DAY) % 7).any():
        return months * MEAN_MONTH
    unit = next((unit for unit in (DAY, HOUR, MINUTE, SECOND) if step >= 12 * unit), 1)
    return round(step / unit) * int(unit)


def format_duration_words(duration: int) -> str:
    """Formats a duration (µs) in words, such as "7 days"."""
    count, unit = duration_parts(duration)
    return f"{count} {unit.removesuffix('s') if count == 1 else unit}"


def duration_parts(duration: int) -> tuple[int, str]:
    """Returns a duration (µs) as a count and the largest unit that divides it."""
    units = {"days": DAY, "hours": HOUR, "minutes": MINUTE, "seconds": SECOND}
    units |= {"milliseconds": MILLISECOND, "microseconds": 1}
    unit = next(name for name, size in units.items() if duration % size == 0)
    return duration // units[unit], unit


def round_up_duration(duration: float) -> int:
    """Rounds a duration (µs) up to whole minutes, or to hours or days if it has several."""
    unit = DAY if duration >= 3 * DAY else HOUR if duration >= 3 * HOUR else MINUTE
    return math.ceil(duration / unit) * unit
