"""Gives a forecast's rows the time at which each is made, and the time that it is for."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.join import spine_column
from tondo.features.definitions.horizon import FORECAST_TIME, Horizon
from tondo.features.definitions.periods import Times
from tondo.features.definitions.serial import to_data
from tondo.training.results import ForecastSeries, ModelInputs
from tondo.training.spine_definition import MADE_AT, Spine


def forecast_inputs(spine: Spine, splits: Iterable[pa.Table]) -> ModelInputs:
    """Returns the entry for a version's inputs; empty unless it is a forecast."""
    if spine.horizon is None:
        return {}
    idle_steps, grid = 0, spine.horizon.grid
    for rows in splits:
        if grid and FORECAST_TIME in rows.column_names:  # a custom step may have dropped it
            times = to_micros_array(rows[FORECAST_TIME].unique().drop_null())
            idle_steps = max(idle_steps, grid.longest_gap(np.sort(times)))
    labels = sorted({name for label in spine.column_labels().values() for name in label.names()})
    return {
        "forecast": ForecastSeries(
            horizon=to_data(spine.horizon), table=spine.place, labels=labels, idle_steps=idle_steps
        )
    }


def repeat_for_horizons(rows: pa.Table, time_column: str, horizon: Horizon) -> pa.Table:
    """Returns each row once for every horizon, with ``MADE_AT`` and ``FORECAST_TIME``."""
    count = len(horizon.steps)
    if count > 1:
        rows = rows.take(np.repeat(np.arange(len(rows)), count))
    return with_forecast_times(rows, time_column, horizon, np.resize(horizon.steps, len(rows)))


def with_forecast_times(
    rows: pa.Table, time_column: str, horizon: Horizon, steps: Times, name: str = MADE_AT
) -> pa.Table:
    """Adds ``FORECAST_TIME``, and when each row is made for its horizon as the column ``name``."""
    times, grid = spine_column(rows, time_column, "time"), horizon.grid
    columns = dict(zip(rows.column_names, rows.columns, strict=True))
    columns[name] = map_times(times, lambda known: horizon.made_at(known, steps))
    columns[FORECAST_TIME] = map_times(times, grid.floor_all) if grid else times
    return pa.table(columns)


def map_times(times: pa.Array, function: Callable[[Times], Times]) -> pa.Array:
    """Applies a function of UTC µs to a column of times. Nulls stay null."""
    if not len(known := times.drop_null()):
        return times
    results = function(to_micros_array(times.fill_null(known[0])))
    return pa.array(results, times.type, mask=times.is_null().to_numpy(zero_copy_only=False))
