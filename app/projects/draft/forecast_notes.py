"""States the horizon of a forecast in words, and questions one that does not fit the data."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.app.projects.draft.future_times import is_plausible
from tondo.app.projects.draft.horizons import duration_text
from tondo.app.projects.draft.measures import key_codes, numbers
from tondo.app.projects.draft.tables import Table
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND, duration

_NEARLY = 0.9
"""Months and local days differ in length."""


def forecast_notes(table: Table, series: Sequence[str], time: str, ahead: int) -> Iterator[str]:
    """The horizon ``ahead`` (µs), and a warning if it is below one step or leaves few rows."""
    horizon = duration_text(ahead)
    yield f"The model forecasts {horizon} ahead."
    codes, times = key_codes(table, series), numbers(table.columns[time])
    rows = np.flatnonzero((codes >= 0) & is_plausible(times))
    rows = rows[np.lexsort((times[rows], codes[rows]))]
    gaps = np.diff(times[rows])[np.diff(codes[rows]) == 0]
    if not gaps.any():
        return
    step, span = _rounded(float(np.median(gaps[gaps > 0]))), _rounded(float(np.ptp(times[rows])))
    if ahead < _NEARLY * step:
        hint = f"For one step, write --ahead {duration(step)}."
        if ahead < HOUR and ahead % MINUTE == 0:
            hint += f" The unit m is minutes; for months, write --ahead {30 * ahead // MINUTE}d."
        yield (
            f"Check: --ahead is {horizon}, but the rows of a series are about "
            f"{duration_text(step)} apart, so the score is for the very next row. {hint}"
        )
    elif ahead > span / 2 and table.is_complete:
        yield (
            f"Check: --ahead is {horizon}, but {table.name} covers only {duration_text(span)}, so "
            "most rows have no history to learn from. Add earlier rows, or shorten --ahead."
        )


def _rounded(length: float) -> int:
    unit = next((unit for unit in (DAY, HOUR, MINUTE, SECOND) if length >= 3 * unit), 1)
    return round(length / unit) * unit
