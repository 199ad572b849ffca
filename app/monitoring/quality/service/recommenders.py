"""Live metrics for recommenders, whose log has only the returned items."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np

from tondo.features.values.distinct import sorted_distinct
from tondo.training.package import Package
from tondo.training.package.answer import Answer
from tondo.training.scoring.metrics import MetricFunction, Outcomes

RETURNED_ITEMS_NOTE = (
    "precision is the share of the returned items that were relevant, and hit_rate the share of "
    "requests with such an item; recall and NDCG need the other items, which are not logged"
)


def _hit_rate(rows: Outcomes, answer: Answer) -> float:
    assert rows.group is not None
    return len(sorted_distinct(rows.group[rows.label > 0])) / len(sorted_distinct(rows.group))


RETURNED_ITEM_METRICS: Mapping[str, MetricFunction] = {
    "precision": lambda rows, answer: float(np.mean(rows.label > 0)),
    "hit_rate": _hit_rate,
}


def item_outputs(package: Package) -> set[str]:
    """Returns the features that depend on the candidate. The best ones are no sample of all."""
    if (plan := package.manifest.candidates) is None:
        return set()
    names = (output.column for output in package.plan.outputs)
    return {name for name in names if not plan.inputs_of(name).isdisjoint(plan.filled_columns)}
