"""Decides when the forecast for each row of a batch is made."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.features.definitions.horizon import HORIZON_FIELD, Horizon
from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput
from tondo.features.offline.joining.spine import spine_parts
from tondo.features.offline.outputs import write_tables
from tondo.training.rows.forecast_rows import with_forecast_times
from tondo.training.rows.labeled_spine import read_times

MADE_AT_COLUMN = "made_at"


def write_forecast_rows(
    rows: Path, out: Path, time_column: str, plan: ServicePlan, now: int
) -> Path:
    """Adds ``made_at`` and ``forecast_time`` to rows whose time is the one that they are for.

    A row without a ``horizon`` gets the newest forecast that can be made by ``now`` (UTC µs).
    """
    assert plan.horizon is not None
    parts = spine_parts(rows, plan, time_column)
    write_tables(out, (_add_times(each, time_column, plan.horizon, now) for each in parts))
    return out


def _add_times(rows: pa.Table, time_column: str, horizon: Horizon, now: int) -> pa.Table:
    if MADE_AT_COLUMN in rows.column_names:
        raise BadInput(f"the rows already have a column {MADE_AT_COLUMN!r}", "Rename it.")
    starts = [horizon.forecast_times(np.array([now]), each)[0] for each in horizon.steps[1:]]
    steps = horizon.steps[0] + np.searchsorted(starts, read_times(rows, time_column), "right")
    if HORIZON_FIELD in rows.column_names:
        names = rows[HORIZON_FIELD].cast(pa.string()).combine_chunks().dictionary_encode()
        known_steps = np.array([*map(horizon.parse, names.dictionary.to_pylist()), 0])
        named_steps = known_steps[names.indices.fill_null(-1).to_numpy()]
        steps = np.where(named_steps > 0, named_steps, steps)
    return with_forecast_times(rows, time_column, horizon, steps, MADE_AT_COLUMN)
