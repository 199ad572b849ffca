"""Detects linked rows that contain data from after their timestamp."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.leaks import LeakageSample
from tondo.app.starter.service.draft.measures import Ints, group_codes, to_floats
from tondo.app.starter.service.draft.tables import DraftColumn
from tondo.features.durations import DAY
from tondo.training.package.arrays import Floats

_MIN_PERIODS = 3
_NOISE_MARGIN = 40
"""The noise margin for explained variance, before division by the row count."""


def aligned_period(times: DraftColumn, zone: str) -> str:
    """Returns the longest period (year to day) to which all times are aligned, or ""."""
    timestamps = times.values.drop_null().unique().cast(pa.timestamp("us", zone))
    local_times = np.asarray(pc.local_timestamp(timestamps))
    days = local_times.astype("datetime64[D]")
    if (days != local_times).any():
        return ""
    for period, unit in (("year", "Y"), ("quarter", "3M"), ("month", "M")):
        if len(days) > 1 and (days.astype(f"datetime64[{unit}]") == days).all():
            return period
    is_weekly = len(days) >= _MIN_PERIODS and not np.ptp(days.astype(np.int64) % 7)
    return "week" if is_weekly else "day"


def has_date_only_rows(times: DraftColumn, zone: str) -> bool:
    """Checks for a spike at midnight, which suggests that some rows have only a date."""
    local_times = pc.local_timestamp(times.values.drop_null().cast(pa.timestamp("us", zone)))
    times_of_day, counts = np.unique(
        np.asarray(local_times.cast(pa.int64())) % DAY, return_counts=True
    )
    return bool(len(times_of_day) > 1 and times_of_day[0] == 0 and counts[0] > 5 * counts[1:].max())


def changes_with_outcome(
    column: DraftColumn, entity: DraftColumn, times: Floats, rows: Ints, evidence: LeakageSample
) -> bool:
    """Checks whether a running total, such as a team's points, includes its row's label.

    If so, the preceding change predicts the label much better than the next change or the total
    itself. ``rows`` maps evidence rows to indices in ``column``.
    """
    codes, values = group_codes([entity.values]), to_floats(column)
    order = np.lexsort((times, codes))
    is_same_entity = (np.diff(codes[order]) == 0) & (codes[order][1:] >= 0)
    changes = np.where(is_same_entity, np.diff(values[order]), np.nan)
    previous_changes, next_changes = np.full((2, len(values)), np.nan)
    previous_changes[order[1:]], next_changes[order[:-1]] = changes, changes
    # Whether there is a next row, as after a customer has left, must not count for either.
    has_both_neighbors = ~np.isnan(previous_changes + next_changes)

    def score(series: Floats) -> float:
        return evidence.variance_explained_by(
            np.where((rows >= 0) & has_both_neighbors[rows], series[rows], np.nan)
        )

    baseline = score(np.zeros(len(values)))
    other_scores: Sequence[float] = [score(series) - baseline for series in (next_changes, values)]
    return score(previous_changes) - baseline > max(
        2 * other_scores[0], other_scores[1]
    ) + _NOISE_MARGIN / len(rows)
