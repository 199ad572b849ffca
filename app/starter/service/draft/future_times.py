"""Detects rows with future event times, which ``ingest`` would reject."""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from tondo.app.starter.service.draft.measures import Ints, Mask
from tondo.app.starter.service.draft.tables import Table
from tondo.features.durations import DAY
from tondo.features.offline.ingest import FUTURE_TOLERANCE
from tondo.features.system.clock import SystemClock
from tondo.training.package.arrays import Floats


def plausible_time_mask(times: Ints | Floats) -> Mask:
    """Returns a mask of event times (µs) that excludes placeholders like 9999-12-31.

    If all times are over a year in the future, they are assumed to be shifted and all are accepted.
    """
    is_in_range = times <= SystemClock().now() + 365 * DAY
    return is_in_range if is_in_range.any() else ~np.isnan(times)


def future_time_notes(sources: Iterable[tuple[Table, str]]) -> list[str]:
    """Warns about future event times. ``sources`` pairs tables with a time column or ""."""
    max_time, notes = SystemClock().now() + FUTURE_TOLERANCE, []
    for table, name in sources:
        if not name or name not in table.columns:
            continue
        times = table.columns[name].times
        if not (count := int((times > max_time).sum())):
            continue
        year = times.max().astype("datetime64[us]").astype("datetime64[Y]")
        problem = f"column {name} in {table.name} is in the future (up to {year})"
        if count == len(times):
            notes.append(
                f"Warning: {problem} in all rows, so ingest will reject them all, and no model can "
                "train on them. If the dates were shifted, such as for privacy, move them into "
                "the past by the same amount in all files, and run tondo init again."
            )
        else:
            notes.append(
                f"Warning: {problem} in {count:,} of {table.rows:,} rows, which ingest will reject."
            )
    return notes
