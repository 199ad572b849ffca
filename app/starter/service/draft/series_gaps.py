"""Warns about time series with missing periods, such as days without sales."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.future_times import plausible_time_mask
from tondo.app.starter.service.draft.measures import Ints, key_codes, to_floats
from tondo.app.starter.service.draft.tables import Table
from tondo.features.durations import DAY, HOUR, MINUTE

_OVERALL_GAP_RATE, _SERIES_GAP_RATE, _MIN_MISSING_PERIODS = 0.02, 0.2, 5
_PERIOD_NAMES = {HOUR: "hours", DAY: "days", 7 * DAY: "weeks"}


def missing_period_notes(table: Table, key: Sequence[str], time: str, label: str) -> Iterator[str]:
    """Warns if series have gaps between their first and last rows."""
    codes, column = key_codes(table, key), table.columns[time]
    is_counted = (codes >= 0) & plausible_time_mask(to_floats(column))
    timestamps = column.values.filter(is_counted).cast(
        pa.timestamp("us", table.format.zone or "UTC")
    )
    local_times = np.asarray(pc.local_timestamp(timestamps).cast(pa.int64()))
    times, ranks = np.unique(local_times, return_inverse=True)
    if not table.is_complete or len(times) < 3 or not (grid := _infer_periods(times)):
        return
    positions, unit = grid
    size = positions[-1] + 1
    cells = np.unique(codes[is_counted] * size + positions[ranks])
    _, first_indices, actual_counts = np.unique(
        cells // size, return_index=True, return_counts=True
    )
    expected_counts = cells[first_indices + actual_counts - 1] - cells[first_indices] + 1
    gap_counts = expected_counts - actual_counts
    is_common = gap_counts.sum() >= max(
        _MIN_MISSING_PERIODS, _OVERALL_GAP_RATE * expected_counts.sum()
    )
    if (
        is_common
        or (
            gap_counts >= np.maximum(_MIN_MISSING_PERIODS, _SERIES_GAP_RATE * expected_counts)
        ).any()
    ):
        yield (
            f"Check: {table.name} has no row for {gap_counts.sum():,} of the "
            f"{expected_counts.sum():,} {unit} that its series cover, "
            "and the model trains only on existing rows. If a missing row "
            f"means that {label} is zero, forecasts will be too high: add those rows with 0, and "
            "run init again."
        )


def _infer_periods(times: Ints) -> tuple[Ints, str] | None:
    """Maps sorted timestamps to (period indices, period name), or None if they are irregular."""
    min_interval = np.diff(times).min()
    if min_interval >= 28 * DAY - HOUR:
        months = times.astype("datetime64[us]").astype("datetime64[M]").astype(np.int64)
        step = max(1, int(np.gcd.reduce(np.diff(months))))
        return (months - months[0]) // step, "months" if step == 1 else "periods"
    elapsed = times - times[0]
    if min_interval >= DAY - HOUR:  # dates with UTC offsets move when the clocks change
        elapsed = (elapsed + DAY // 2) // DAY * DAY
    step = int(np.gcd.reduce(elapsed))
    if step <= MINUTE:
        return None
    # Times of the week that never have a row, such as Sundays or nights, are not forecast either.
    weeks, slots = np.divmod(elapsed // step, 1 if 7 * DAY % step else 7 * DAY // step)
    used_slots, ranks = np.unique(slots, return_inverse=True)
    return weeks * len(used_slots) + ranks, _PERIOD_NAMES.get(step, "periods")
