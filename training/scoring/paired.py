"""Tests whether two models' predictions for the same rows differ significantly."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import to_micros_array
from tondo.features.durations import DAY
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.training.canvas import CanvasModel
from tondo.training.definition.metrics import AnyMetric, is_higher_better
from tondo.training.package.arrays import Ints
from tondo.training.scoring.jackknife import (
    GROUPS,
    MIN_GROUPS,
    Predictions,
    jackknife,
    margin_of_error,
)
from tondo.training.scoring.metrics import Outcomes

_MAX_SHARED_CHANCE = 0.05
"""The share of a metric that may be put down to luck with the days or entities of a test."""


def count_distinct(rows: pa.Table, columns: Sequence[str]) -> int:
    """Counts the distinct combinations of values in some columns."""
    return int(rows.group_by([*dict.fromkeys(columns)]).aggregate([]).num_rows)


def resampled_entity(model: CanvasModel, rows: pa.Table) -> tuple[str, ...]:
    """Returns the key of the entities whose rows are resampled together, or () if there is none.

    An entity's labels depend on each other, most of all if their windows overlap.
    """
    entity = tuple(model.spine.entity_columns)
    unit = model.group_columns or model.split.columns
    if not entity or not {*entity, *unit} <= {*rows.column_names}:
        return ()
    if unit and count_distinct(rows, [*unit, *entity]) > (unit_count := count_distinct(rows, unit)):
        # A query must stay whole: of a user and an item, only the user can be resampled.
        entity = tuple(key for key in entity if count_distinct(rows, [*unit, key]) == unit_count)
        entity = entity or unit
    return entity if count_distinct(rows, entity) > 1 else ()


def entity_ids(model: CanvasModel, rows: pa.Table) -> Ints | None:
    """Returns a hash of each row's ``resampled_entity``, or None if there is none."""
    columns = resampled_entity(model, rows)
    return assign_buckets(rows.select(columns), 2**31 - 1) if columns else None


def with_entities(model: CanvasModel, rows: pa.Table, outcomes: Outcomes) -> Outcomes:
    """Marks the outcomes of ``rows`` with their entities, so that intervals resample those."""
    return replace(outcomes, entity=entity_ids(model, rows))


def jackknife_groups(model: CanvasModel, rows: pa.Table) -> Ints:
    """Assigns each row to a jackknife group, by entity, query or time span."""
    if (entities := entity_ids(model, rows)) is not None:
        return np.unique(entities, return_inverse=True)[1] % GROUPS
    columns = model.group_columns or model.split.columns
    if columns and set(columns) <= set(rows.column_names):
        return np.asarray(assign_buckets(rows.select(columns), 2**31 - 1) % GROUPS, np.int64)
    ranks = np.arange(rows.num_rows)
    if model.spine.time in rows.column_names:
        order = np.argsort(rows.column(model.spine.time).to_numpy(), kind="stable")
        ranks = np.argsort(order)
    return np.asarray(ranks * GROUPS // rows.num_rows, np.int64)


def chance_loss(
    model: CanvasModel, rows: pa.Table, margin: Callable[[Ints], float], champion_value: float
) -> float:
    """Returns the loss that counts as chance. ``margin`` is a paired test's, for given groups.

    A loss in a few groups widens their margin as fast as it grows, so it is never significant,
    however large. That margin therefore counts only up to a limit. Beyond it, a loss must be
    within the noise of the single rows, which is what protects small segments.
    """
    group_margin = margin(jackknife_groups(model, rows))
    limit = _MAX_SHARED_CHANCE * abs(champion_value)
    # Queries and the units of a random split are single observations already.
    if group_margin <= limit or model.group_columns or model.split.columns:
        return group_margin
    return min(group_margin, max(limit, margin(_row_groups(model, rows))))


def _row_groups(model: CanvasModel, rows: pa.Table) -> Ints:
    """Assigns rows to groups at random, but keeps together those whose labels share events."""
    spine = model.spine
    copies = len(spine.horizon.steps) if spine.horizon else 1  # a row's horizons follow each other
    units = pa.table({"row": np.arange(rows.num_rows) // copies})
    if spine.entity_columns and {*spine.entity_columns, spine.time} <= {*rows.column_names}:
        windows = to_micros_array(rows[spine.time]) // max(spine.delay, 1)
        units = rows.select(spine.entity_columns).append_column("__window", [windows])
    return np.asarray(assign_buckets(units, 2**31 - 1) % GROUPS, np.int64)


def margin_over_days(
    first: Predictions, second: Predictions, metric: AnyMetric, times: Ints
) -> float:
    """Returns the 95% margin of a difference if each day's rows move together, or else 0.

    ``times`` are the rows' own (UTC µs). Resampling entities misses weather, outages and holidays.
    """
    days, ranks = np.unique(times // DAY, return_inverse=True)
    if len(days) < MIN_GROUPS:
        return 0.0
    groups = ranks * min(GROUPS, len(days)) // len(days)
    a, b = (jackknife(each, metric, groups) for each in (first, second))
    margin = margin_of_error((b - a).replicates[a.has_rows]) if a and b else 0.0
    return margin if math.isfinite(margin) else 0.0


def row_times(rows: pa.Table, time_column: str) -> Ints:
    """Returns the rows' times (UTC µs), or zeros if they have none."""
    if time_column not in rows.column_names:
        return np.zeros(rows.num_rows, np.int64)
    return to_micros_array(rows[time_column])


def metric_improvement(metric: AnyMetric, candidate: float, reference: float) -> float:
    """Returns how much better ``candidate`` is than ``reference``; negative if it is worse."""
    return candidate - reference if is_higher_better(metric) else reference - candidate


def compute_lead(metric: AnyMetric, predictions: Predictions, other: Predictions) -> float:
    """Returns how much better ``predictions`` are than ``other``. Undefined is the worst."""
    value, other_value = predictions.metric(metric), other.metric(metric)
    if value is None:
        return 0.0 if other_value is None else -math.inf
    return math.inf if other_value is None else metric_improvement(metric, value, other_value)


def is_significant(
    metric: AnyMetric, predictions: Predictions, other: Predictions, groups: Ints, level: float
) -> bool:
    """Whether ``predictions`` are significantly better than ``other`` at ``level`` (one-sided)."""
    margin = significance_margin(metric, predictions, other, groups, level)
    return compute_lead(metric, predictions, other) > margin


def significance_margin(
    metric: AnyMetric, candidate: Predictions, reference: Predictions, groups: Ints, level: float
) -> float:
    """Returns the smallest metric difference that is significant at ``level`` (one-sided).

    It is 0 if there are too few groups to estimate it.
    """
    first, second = (jackknife(each, metric, groups) for each in (candidate, reference))
    if first is None or second is None:
        return 0.0
    replicates = (first - second).replicates[first.has_rows]
    replicates = replicates[np.isfinite(replicates)]
    return margin_of_error(replicates, level) if len(replicates) > 1 else 0.0
