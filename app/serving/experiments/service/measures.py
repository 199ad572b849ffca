"""Computes per-unit metric values for an experiment."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.catalog.specs import MODEL_METRICS, QUALITY_METRIC, MetricSpec
from tondo.app.errors import BadInput
from tondo.app.monitoring.quality import RETURNED_ITEM_METRICS
from tondo.app.serving.experiments.service.exposures import Exposures, unit_keys
from tondo.features.offline.lake import Condition, Lake
from tondo.features.values.naming import did_you_mean
from tondo.training.comparison.sequential import Floats, Ints, unit_means
from tondo.training.package.answer import Answer
from tondo.training.scoring.metrics import Outcomes, measure, standard_metrics

LOG_METRICS: Mapping[str, Callable[[Exposures], Floats]] = {
    "latency_ms": lambda answers: _float_column(answers, "latency_us") / 1_000,
    "degraded": lambda answers: np.sign(_float_column(answers, "degradation")),
}
"""Metrics read from the prediction log: latency in ms, and whether a response was degraded."""


RECOMMENDATION = "recommendation"
"""Takes the place of the output kind for a model with candidates."""
LabeledRows = tuple[Answer, Ints, Outcomes]
"""Labeled log rows, as an (output type, row indices, outcomes) tuple."""


@dataclass(frozen=True, slots=True, eq=False)
class UnitValues:
    """A metric's value for each unit in one arm, ordered by unit number.

    ``before`` holds the values for an equally long period before the experiment, if available.
    ``known`` is when each value became final (UTC µs). ``weight`` is set if the traffic split
    changed.
    """

    unit: Ints
    value: Floats
    known: Ints
    before: Floats | None = None
    weight: Floats | None = None

    def take(self, index: npt.NDArray[Any]) -> UnitValues:
        """Selects units by index or mask."""
        before, weight = (v if v is None else v[index] for v in (self.before, self.weight))
        return UnitValues(self.unit[index], self.value[index], self.known[index], before, weight)


def resolve_metric_name(metric: MetricSpec, kind: str) -> str:
    """Resolves a model metric's name. Raises BadInput if this output kind does not support it."""
    if kind == RECOMMENDATION:
        if metric.name != QUALITY_METRIC:
            raise BadInput(
                f"metric {metric.name} cannot compare arms that recommend different items",
                f"Use {QUALITY_METRIC}, the share of relevant items, or a metric with a table.",
            )
        return "precision"
    names = [name for name in MODEL_METRICS if name in standard_metrics(kind)]
    name = names[0] if names and metric.name == QUALITY_METRIC else metric.name
    if name not in names:
        hint = did_you_mean(name, [*names, *LOG_METRICS], "built-in metrics")
        raise BadInput(f"metric {name} is not available for {kind!r} predictions", hint)
    return name


def log_metric_values(exposures: Exposures, metric: MetricSpec, arm: int, now: int) -> UnitValues:
    """Returns each unit's mean of a metric from the prediction log."""
    rows = (exposures.arm == arm) & _in_complete_window(exposures, metric, now)
    unit_ids, value = unit_means(exposures.unit[rows], LOG_METRICS[metric.name](exposures)[rows])
    return UnitValues(unit_ids, value, exposures.first_exposure_times[unit_ids] + metric.within)


def model_metric_values(
    exposures: Exposures,
    metric: MetricSpec,
    arm: int,
    final_at: Ints,
    labeled_rows: Sequence[LabeledRows],
    recommends: bool = False,
) -> UnitValues:
    """Computes a model metric for each unit from its predictions with known outcomes.

    ``final_at`` is the time at which each unit's value is final.
    """
    mask = (exposures.arm == arm) & in_window(exposures, metric)
    units, values = [np.empty(0, np.int64)], [np.empty(0)]
    for output_spec, indices, outcomes in labeled_rows:
        rows = np.flatnonzero(mask[indices])
        kind = RECOMMENDATION if recommends else output_spec.kind
        name = resolve_metric_name(metric, kind)
        formula = RETURNED_ITEM_METRICS[name] if recommends else partial(measure, name)
        rows = rows[np.argsort(exposures.unit[indices[rows]], kind="stable")]
        unit_ids, starts = np.unique(exposures.unit[indices[rows]], return_index=True)
        rows_per_unit = np.split(rows, starts[1:]) if len(unit_ids) else []
        scores = [formula(outcomes.take(unit_rows), output_spec) for unit_rows in rows_per_unit]
        units.append(unit_ids)
        values.append(np.array([np.nan if v is None else v for v in scores]))
    unit_ids, value = unit_means(np.concatenate(units), np.concatenate(values))
    return UnitValues(unit_ids, value, final_at[unit_ids])


def table_metric_values(
    exposures: Exposures, metric: MetricSpec, lake: Lake, types: Mapping[str, str], now: int
) -> UnitValues:
    """Computes each unit's metric from a lake table, before and after its first exposure."""
    unit_ids, timestamps, values = _read_events(exposures, metric, lake, types)
    window_ends = exposures.first_exposure_times + metric.within
    completed_units = np.flatnonzero(window_ends <= now)
    age = timestamps - exposures.first_exposure_times[unit_ids]
    value, pre_period_values = (
        _aggregate_per_unit(metric, unit_ids[rows], values[rows], len(window_ends))[completed_units]
        for rows in ((age >= 0) & (age < metric.within), (age < 0) & (age >= -metric.within))
    )
    return UnitValues(completed_units, value, window_ends[completed_units], pre_period_values).take(
        ~np.isnan(value)
    )


def _read_events(
    exposures: Exposures, metric: MetricSpec, lake: Lake, types: Mapping[str, str]
) -> tuple[Ints, Ints, Floats]:
    """Returns the unit index, timestamp and value of each metric event for exposed units."""
    names = lake.describe(metric.table).schema.names
    columns = list(dict.fromkeys(filter(None, [*types, metric.time, metric.column])))
    for name in columns:
        if name not in names:
            message = (
                f"table {metric.table} has no column {name!r} (required by metric {metric.name})"
            )
            raise BadInput(message, did_you_mean(name, names, "columns"))
    start_time = int(exposures.first_exposure_times.min()) - metric.within
    rows = lake.scan(
        metric.table, columns=columns, where=[Condition(metric.time, ">=", start_time)]
    )
    unit_ids = pc.index_in(unit_keys(rows, types), exposures.keys)
    rows, unit_ids = rows.filter(pc.is_valid(unit_ids)), unit_ids.drop_null()
    values = np.ones(rows.num_rows)
    if metric.column:
        values = np.asarray(pc.cast(rows.column(metric.column), pa.float64()), dtype=np.float64)
    timestamps = np.asarray(rows.column(metric.time).cast(pa.int64()), dtype=np.int64)
    return np.asarray(unit_ids, dtype=np.int64), timestamps, values


def _aggregate_per_unit(
    metric: MetricSpec, unit_ids: Ints, values: Floats, unit_count: int
) -> Floats:
    is_valid = ~np.isnan(values)
    unit_ids, values = unit_ids[is_valid], values[is_valid]
    row_counts = np.bincount(unit_ids, minlength=unit_count).astype(np.float64)
    if metric.per_unit == "any":
        return (row_counts > 0).astype(np.float64)
    total = np.bincount(unit_ids, values, minlength=unit_count).astype(np.float64)
    if metric.per_unit == "sum":
        return total
    return np.where(row_counts > 0, total / np.maximum(row_counts, 1), np.nan)


def _in_complete_window(
    exposures: Exposures, metric: MetricSpec, now: int
) -> npt.NDArray[np.bool_]:
    """Returns a mask of the rows that fall in their unit's completed observation window."""
    window_starts = exposures.first_exposure_times[exposures.unit]
    return in_window(exposures, metric) & (window_starts + metric.within <= now)


def in_window(exposures: Exposures, metric: MetricSpec) -> npt.NDArray[np.bool_]:
    """Returns a mask of the rows that fall in their unit's observation window."""
    return exposures.at < exposures.first_exposure_times[exposures.unit] + metric.within


def _float_column(exposures: Exposures, column: str) -> Floats:
    return np.asarray(exposures.column(column), dtype=np.float64)
