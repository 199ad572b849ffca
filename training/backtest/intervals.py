"""Confidence intervals for metrics, their differences, and their means over periods.

An entity is in the same jackknife group in every period, so the replicates of different periods
and models can simply be added and subtracted.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.training.backtest.results import BacktestEstimate
from tondo.training.canvas import CanvasModel
from tondo.training.package.arrays import Ints
from tondo.training.scoring.jackknife import (
    AMPLE_ENTITIES,
    GROUPS,
    MIN_GROUPS,
    Jackknife,
    margin_of_error,
)
from tondo.training.scoring.paired import resampled_entity


def to_estimate(
    statistic: Jackknife, minimum: float = -math.inf, maximum: float = math.inf
) -> BacktestEstimate:
    """Returns a statistic with its 95% interval, clipped to its range."""
    value, replicates = statistic.value, statistic.replicates[statistic.has_rows]
    if len(replicates) < MIN_GROUPS or math.isinf(margin := margin_of_error(replicates)):
        return {"value": value, "low": None, "high": None}
    return {
        "value": value,
        "low": max(value - margin, minimum),
        "high": min(value + margin, maximum),
    }


def entity_columns(model: CanvasModel, keys: Sequence[str], rows: pa.Table) -> tuple[str, ...]:
    """Returns the columns that identify correlated rows; empty if there are none.

    Of several ``keys``, the coarsest is the safest: a customer's group includes their sessions.
    """
    if entity := resampled_entity(model, rows):  # as in the gates
        return entity
    if model.group_columns:
        return model.group_columns
    counts = {name: pc.count_distinct(rows[name]).as_py() for name in (*keys, *model.split.columns)}
    for minimum in (AMPLE_ENTITIES, 2 * MIN_GROUPS):
        if names := [name for name, count in counts.items() if count >= minimum]:
            return (min(names, key=counts.__getitem__),)
    return ()


def assign_groups(rows: pa.Table, columns: Sequence[str]) -> Ints:
    """Assigns time-ordered rows to groups by entity, or by time span if they have no entity."""
    spans: Ints = np.arange(rows.num_rows) * GROUPS // rows.num_rows
    if not columns:
        return spans
    is_anonymous = np.logical_or.reduce([rows[name].is_null().to_numpy() for name in columns])
    return np.where(is_anonymous, spans, assign_buckets(rows.select(columns), 2**31 - 1) % GROUPS)


def weighted_mean(parts: Sequence[Jackknife], weights: Sequence[float]) -> Jackknife:
    """Averages statistics. A replicate skips the parts that are undefined without its group."""
    value = float(np.average([part.value for part in parts], weights=weights))
    replicates = np.array([part.replicates for part in parts])
    column = np.array(weights)[:, None]
    with np.errstate(invalid="ignore"):
        means = np.nansum(replicates * column, 0) / (~np.isnan(replicates) * column).sum(0)
    return Jackknife(value, means, np.logical_or.reduce([part.has_rows for part in parts]))
