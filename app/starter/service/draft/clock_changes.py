"""Detects daily timestamps that shift by an hour with daylight saving time."""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.future_times import plausible_time_mask
from tondo.app.starter.service.draft.tables import Table
from tondo.features.durations import DAY, HOUR

DST_MARGIN = 2 * HOUR
"""Offsets lag and window boundaries so that daylight saving never moves a row across one."""


def follows_daylight_saving(table: Table, time: str) -> bool:
    """Checks whether all rows share a local time of day subject to daylight saving."""
    if not time:
        return False
    times = np.unique(table.columns[time].times)
    times = times[plausible_time_mask(times)]
    gaps = np.diff(times)
    shifts = np.abs((gaps + DAY // 2) % DAY - DAY // 2)
    if not len(gaps) or gaps.min() < DAY - HOUR or shifts.max() > HOUR:
        return False
    # Data of a single season shows no shift yet, but later loads will.
    monthly_samples = times[-1] - np.arange(12) * 30 * DAY
    local_times = pc.local_timestamp(
        pa.array(monthly_samples, pa.timestamp("us", table.format.zone or "UTC"))
    )
    return bool(shifts.any() or np.ptp(np.asarray(local_times.cast(pa.int64())) - monthly_samples))
