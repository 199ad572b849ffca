"""The metrics of an experiment: one value for each unit."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.catalog.specs import OF_MODEL, QUALITY, MetricSpec
from tondo.app.errors import BadInput
from tondo.app.experiments.policy.statistics import Floats, Ints, unit_means
from tondo.app.experiments.service.exposures import Exposures, unit_keys
from tondo.features.offline.lake import Condition, Lake
from tondo.features.values.naming import did_you_mean
from tondo.training.metrics import MEASURES, Outcomes
from tondo.training.package.answer import Answer

OF_LOG: Mapping[str, Callable[[Exposures], Floats]] = {
    "latency_ms": lambda answers: _numbers(answers, "latency_us") / 1_000,
    "degraded": lambda answers: np.sign(_numbers(answers, "degradation")),
}
"""What the log says about each answer: its time in ms, and whether it was degraded."""


Known = tuple[Answer, Ints, Outcomes]
"""Rows of the log with a known outcome: their kind of answer, and their places."""


@dataclass(frozen=True, slots=True, eq=False)
class Measured:
    """The value of each unit of one arm, in the order of their numbers.

    ``before`` has what it was in the same time before the experiment, if that is known. ``known``
    is when each value was complete (UTC µs). Units have a ``weight`` if the shares have changed.
    """

    unit: Ints
    value: Floats
    known: Ints
    before: Floats | None = None
    weight: Floats | None = None

    def take(self, chosen: npt.NDArray[Any]) -> Measured:
        """Some of the units, by place or by mask."""
        before, weight = (v if v is None else v[chosen] for v in (self.before, self.weight))
        return Measured(self.unit[chosen], self.value[chosen], self.known[chosen], before, weight)


def formula_of(metric: MetricSpec, kind: str) -> str:
    """The name of the model's metric. Raises BadInput if answers of this kind do not have it."""
    names = [name for name in OF_MODEL if name in MEASURES[kind]]
    name = names[0] if names and metric.name == QUALITY else metric.name
    if name not in names:
        hint = did_you_mean(name, [*names, *OF_LOG], "metrics without a table")
        raise BadInput(f"answers of the kind {kind!r} have no {name}", hint)
    return name


def of_log(answers: Exposures, metric: MetricSpec, arm: int, now: int) -> Measured:
    """The mean of each unit's answers, as far as the log knows it."""
    rows = (answers.arm == arm) & _followed(answers, metric, now)
    unit, value = unit_means(answers.unit[rows], OF_LOG[metric.name](answers)[rows])
    return Measured(unit, value, answers.since[unit] + metric.until_known)


def of_model(
    answers: Exposures,
    metric: MetricSpec,
    arm: int,
    now: int,
    known: Sequence[Known],
) -> Measured:
    """The model's metric on the known outcomes of each unit's answers."""
    chosen = (answers.arm == arm) & _followed(answers, metric, now)
    units, values = [np.empty(0, np.int64)], [np.empty(0)]
    for answer, places, outcomes in known:
        mine = np.flatnonzero(chosen[places])
        formula = MEASURES[answer.kind][formula_of(metric, answer.kind)]
        mine = mine[np.argsort(answers.unit[places[mine]], kind="stable")]
        unit, begins = np.unique(answers.unit[places[mine]], return_index=True)
        parts = np.split(mine, begins[1:]) if len(unit) else []
        measured = [formula(outcomes.take(part), answer) for part in parts]
        units.append(unit)
        values.append(np.array([np.nan if v is None else v for v in measured]))
    unit, value = unit_means(np.concatenate(units), np.concatenate(values))
    return Measured(unit, value, answers.since[unit] + metric.until_known)


def of_table(
    answers: Exposures, metric: MetricSpec, lake: Lake, types: Mapping[str, str], now: int
) -> Measured:
    """What a table of the lake says about each unit, after its first answer and before it."""
    unit, at, values = _events(answers, metric, lake, types)
    ends = answers.since + metric.within
    complete = np.flatnonzero(ends <= now)
    age = at - answers.since[unit]
    value, before = (
        _per_unit(metric, unit[rows], values[rows], len(ends))[complete]
        for rows in ((age >= 0) & (age < metric.within), (age < 0) & (age >= -metric.within))
    )
    return Measured(complete, value, ends[complete], before).take(~np.isnan(value))


def _events(
    answers: Exposures, metric: MetricSpec, lake: Lake, types: Mapping[str, str]
) -> tuple[Ints, Ints, Floats]:
    """The unit, time and value of each row about a unit of the experiment."""
    names = lake.describe(metric.table).schema.names
    columns = list(dict.fromkeys(filter(None, [*types, metric.time, metric.column])))
    for name in columns:
        if name not in names:
            what = f"{metric.table} has no column {name!r}, which {metric.name} needs"
            raise BadInput(what, did_you_mean(name, names, "columns"))
    since = int(answers.since.min()) - metric.within
    rows = lake.scan(metric.table, columns=columns, where=[Condition(metric.time, ">=", since)])
    unit = pc.index_in(unit_keys(rows, types), answers.keys)
    rows, unit = rows.filter(pc.is_valid(unit)), unit.drop_null()
    values = np.ones(rows.num_rows)
    if metric.column:
        values = np.asarray(pc.cast(rows.column(metric.column), pa.float64()), dtype=np.float64)
    at = np.asarray(rows.column(metric.time).cast(pa.int64()), dtype=np.int64)
    return np.asarray(unit, dtype=np.int64), at, values


def _per_unit(metric: MetricSpec, unit: Ints, values: Floats, units: int) -> Floats:
    known = ~np.isnan(values)
    unit, values = unit[known], values[known]
    rows = np.bincount(unit, minlength=units).astype(np.float64)
    if metric.per_unit == "any":
        return (rows > 0).astype(np.float64)
    total = np.bincount(unit, values, minlength=units).astype(np.float64)
    if metric.per_unit == "sum":
        return total
    return np.where(rows > 0, total / np.maximum(rows, 1), np.nan)


def _followed(answers: Exposures, metric: MetricSpec, now: int) -> npt.NDArray[np.bool_]:
    """Whether a row counts: its unit has been followed to the end, and it belongs to that time."""
    since = answers.since[answers.unit]
    return (answers.at < since + metric.within) & (since + metric.until_known <= now)


def _numbers(answers: Exposures, column: str) -> Floats:
    return np.asarray(answers.column(column), dtype=np.float64)
