"""Detects sentinel values, such as -9999, that probably represent missing data."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from tondo.app.starter.service.draft.future_times import plausible_time_mask
from tondo.app.starter.service.draft.ids import looks_like_id
from tondo.app.starter.service.draft.measures import Ints, is_numeric, to_floats
from tondo.app.starter.service.draft.tables import Table
from tondo.features.durations import DAY

_REPEATED_NINES = [
    10**digits - 1 + end for digits in range(2, 11) for end in (0, 0.9, 0.99, -1, -2)
]
_SENTINELS = np.array([*_REPEATED_NINES, 888, 8888, 2**15 - 1, 2**15, 2**16 - 1, 2**31 - 1, 2**31])


def sentinel_notes(table: Table) -> Iterator[str]:
    """Warns about columns that repeat a sentinel such as -9999 far outside their usual range."""
    for column in table.columns.values():
        if not is_numeric(column) or looks_like_id(column):
            continue
        values = to_floats(column)
        unique_values, counts = np.unique(values[~np.isnan(values)], return_counts=True)
        is_candidate = np.isin(np.abs(unique_values).round(2), _SENTINELS.round(2))
        regular_values = unique_values[~is_candidate]
        if len(regular_values) < 2:
            continue
        low, high = regular_values[0], regular_values[-1]
        # Below values that are never negative, a smaller gap is enough.
        is_below = unique_values < (min(0, -high / 10) if low >= 0 else low - (high - low))
        is_outlier = is_below | (unique_values > high + (high - low) / 2)
        is_sentinel = is_candidate & is_outlier & (counts > 1)
        if is_sentinel.any():
            valid_values = unique_values[~is_sentinel]
            yield (
                f"Check: {column.name} of {table.name} is "
                f"{' or '.join(f'{value:.12g}' for value in unique_values[is_sentinel])} in "
                f"{counts[is_sentinel].sum():,} rows, and otherwise between {valid_values[0]:.12g} "
                f"and {valid_values[-1]:.12g}. This is treated as a valid number. "
                "If it marks missing data, clear those cells and run init again."
            )


def drop_placeholder_times(times: Ints) -> Ints:
    """Filters out placeholder timestamps such as 1900-01-01 and 9999-12-31."""
    times = times[plausible_time_mask(times)]
    unique_times = np.unique(times)
    if len(unique_times) < 20 or unique_times[1] - unique_times[0] < max(
        3650 * DAY, 2 * np.ptp(unique_times[1:])
    ):
        return times
    return np.extract(times > unique_times[0], times)


def early_time_notes(table: Table, time: str) -> Iterator[str]:
    """Warns if the earliest event time looks like a placeholder, such as 1900-01-01."""
    if time not in table.columns:
        return
    times = table.columns[time].times
    unique_times, counts = np.unique(times[plausible_time_mask(times)], return_counts=True)
    if len(drop_placeholder_times(unique_times)) == len(unique_times):
        return
    yield (
        f"Check: {time} of {table.name} is "
        f"{(unique_times[1] - unique_times[0]) / DAY / 365.25:,.0f} years "
        f"before all other timestamps in {counts[0]:,} of {table.rows:,} rows. If that is a "
        "placeholder, clear those cells and run init again."
    )
