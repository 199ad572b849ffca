"""The calendar features of a drafted project."""

from __future__ import annotations

import numpy as np

from tondo.app.projects.draft.tables import Table
from tondo.features.durations import DAY, HOUR


def calendar_features(table: Table, time: str) -> dict[str, str]:
    """The parts of the column ``time`` that repeat within the data, as expressions by name."""
    times = table.columns[time].times
    parts = ["weekday"]
    if len(np.unique(times // HOUR % 24)) > 1:
        parts.append("hour")
    if times.max() - times.min() > 365 * DAY:
        parts.append("month")
    return {part: f"f.query_time().{part}()" for part in parts}
