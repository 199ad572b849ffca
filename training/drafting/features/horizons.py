"""Turns ``--ahead`` into a ``Horizon`` whose periods fit the rows of the series."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.horizon import MAX_HORIZONS, Horizon
from tondo.features.durations import DAY, HOUR, MINUTE, Duration
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.values.distinct import sorted_distinct
from tondo.training.drafting.profile.periods import (
    MEAN_MONTH,
    aligned_period,
    drop_placeholder_times,
    format_duration_words,
    regular_step,
    time_span,
)
from tondo.training.drafting.tables import DraftColumn
from tondo.training.drafting.target.main_table import MainTable

_MONTH_TOLERANCE = 0.1
"""The fraction of a step by which 31 days or 366 days exceed the mean month or year."""


@dataclass(frozen=True, slots=True)
class DraftHorizon:
    """A forecast's horizon, with ``step``: the distance (µs) between regular rows, or else 0."""

    definition: Horizon
    step: int


def plan_horizon(main: MainTable, ahead: int, shortest: int) -> DraftHorizon:
    """Returns the horizons from ``shortest``, if it is not 0, to ``ahead`` (µs)."""
    table, times = main.table, main.table.columns[main.time]
    has_dates = bool(aligned_period(times, table.zone))
    step = regular_step(times)
    step = step if step >= MINUTE else 0
    if not (period := step or DAY * has_dates):
        if shortest:
            raise BadInput(
                f"the rows of {table.name} are at irregular times, so --ahead cannot be a range",
                "Pass one horizon, or aggregate the file to one row per series and hour or day.",
            )
        return DraftHorizon(Horizon(Duration(ahead), step=None), 0)
    months = 0 if period % MEAN_MONTH else period // MEAN_MONTH
    first, last = (
        max(1, math.ceil(length / period - _MONTH_TOLERANCE * bool(months)))
        for length in (shortest or ahead, ahead)
    )
    if last - first >= MAX_HORIZONS:
        hint = "Pass a shorter range, or one horizon."
        raise BadInput(
            f"--ahead has {last - first + 1:,} steps, but the limit is {MAX_HORIZONS}", hint
        )

    def length(steps: int) -> int | str:
        return f"{steps * months}mo" if months else Duration(steps * period)

    zone = table.zone if has_dates else table.local_zone or table.zone
    definition = Horizon(
        length(last),
        step=length(1),
        shortest=length(first) if first < last else None,
        anchor=None if months else _find_anchor(times, period, zone),
        zone=None if zone == "UTC" else zone,
    )
    return DraftHorizon(definition, step)


def _find_anchor(times: DraftColumn, period: int, zone: str) -> int | None:
    """Returns a time at which periods begin with their rows, unless the default ones do."""
    starts = drop_placeholder_times(times.times)
    local = pa.array(sorted_distinct(starts), pa.timestamp("us", zone))
    if period % DAY == 0:
        local = pc.floor_temporal(local, unit="day")
        phases = pc.local_timestamp(local).cast(pa.int64()).to_numpy() % period
    else:
        phases = local.cast(pa.int64()).to_numpy() % period
    values, counts = np.unique(phases, return_counts=True)
    if period % DAY and len(values) > 1:  # such as readings a few seconds after the hour
        return None
    anchor = int(local.cast(pa.int64()).to_numpy()[phases == values[counts.argmax()]][-1])
    default = Horizon(Duration(period), step=Duration(period), zone=zone).grid
    return None if default and default.floor(anchor) == anchor else anchor


def horizon_findings(horizon: DraftHorizon, times: DraftColumn, ahead: int) -> Iterator[Finding]:
    """Warns about a horizon that does not fit the data."""
    words = format_duration_words(ahead)
    if ahead < HOUR and horizon.step >= DAY:
        hint = f"The unit m is minutes; for months, pass --ahead {30 * max(1, ahead // MINUTE)}d."
        yield Finding("suspicious-value", f"--ahead is {words}, but the rows are days apart", hint)
    elif ahead > time_span(times) / 2:
        message = f"--ahead is {words}, so most rows have no history to learn from"
        yield Finding("suspicious-value", message, "Add earlier rows, or shorten --ahead.")
