"""Tests whether two models' predictions for the same rows differ significantly.

The standard error of the difference comes from a delete-a-group jackknife (Kott, 2001), which works
for any metric. Rows that depend on each other stay in one group.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from statistics import NormalDist

import numpy as np
import pyarrow as pa

from tondo.features.offline.buckets import assign_buckets
from tondo.training.canvas import CanvasModel
from tondo.training.metrics import HIGHER_IS_BETTER, METRIC_FUNCTIONS, Outcomes
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Ints

_JACKKNIFE_GROUPS = 40


@dataclass(frozen=True, slots=True, eq=False)
class Predictions:
    """Labels and scores, together with the model's output type."""

    outcomes: Outcomes
    answer: Answer

    def metric(self, name: str, rows: Ints | None = None) -> float | None:
        """Computes a metric on all rows, or on the given row indexes."""
        outcomes = self.outcomes if rows is None else self.outcomes.take(rows)
        return METRIC_FUNCTIONS[self.answer.kind][name](outcomes, self.answer)


def count_distinct(rows: pa.Table, columns: Sequence[str]) -> int:
    """Counts the distinct combinations of values in some columns."""
    return int(rows.group_by([*dict.fromkeys(columns)]).aggregate([]).num_rows)


def resampled_entity(model: CanvasModel, rows: pa.Table) -> tuple[str, ...]:
    """Returns the key of the entities whose rows are resampled together, or () if there is none.

    An entity's labels depend on each other, most of all if their windows overlap.
    """
    entity = tuple(model.spine.entity_columns)
    unit = (model.spine.group,) if model.spine.group else model.split.columns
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
        return np.unique(entities, return_inverse=True)[1] % _JACKKNIFE_GROUPS
    columns = (model.spine.group,) if model.spine.group else model.split.columns
    if columns and set(columns) <= set(rows.column_names):
        return np.asarray(
            assign_buckets(rows.select(columns), 2**31 - 1) % _JACKKNIFE_GROUPS, np.int64
        )
    ranks = np.arange(rows.num_rows)
    if model.spine.time in rows.column_names:
        order = np.argsort(rows.column(model.spine.time).to_numpy(), kind="stable")
        ranks = np.argsort(order)
    return np.asarray(ranks * _JACKKNIFE_GROUPS // rows.num_rows, np.int64)


def metric_improvement(metric: str, candidate: float, reference: float) -> float:
    """Returns how much better ``candidate`` is than ``reference``; negative if it is worse."""
    return candidate - reference if metric in HIGHER_IS_BETTER else reference - candidate


def significance_margin(
    metric: str, candidate: Predictions, reference: Predictions, groups: Ints, level: float
) -> float:
    """Returns the smallest metric difference that is significant at ``level`` (one-sided).

    It is 0 if there are too few groups to estimate it.
    """
    differences = []
    for group in np.unique(groups):
        remaining_rows = np.flatnonzero(groups != group)
        if remaining_rows.size:
            candidate_score, reference_score = (
                candidate.metric(metric, remaining_rows),
                reference.metric(metric, remaining_rows),
            )
            if candidate_score is not None and reference_score is not None:
                differences.append(candidate_score - reference_score)
    if (degrees := len(differences) - 1) < 1:
        return 0.0
    return t_quantile(1 - level, degrees) * math.sqrt(degrees * float(np.var(differences)))


def t_quantile(probability: float, degrees: int) -> float:
    """Approximates a quantile of Student's t distribution (Abramowitz and Stegun 26.7.5)."""
    z = NormalDist().inv_cdf(probability)
    terms = (
        z,
        (z**3 + z) / 4,
        (5 * z**5 + 16 * z**3 + 3 * z) / 96,
        (3 * z**7 + 19 * z**5 + 17 * z**3 - 15 * z) / 384,
    )
    return float(sum(term / degrees**power for power, term in enumerate(terms)))
