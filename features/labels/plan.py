"""Translates a label into a plan for the point-in-time join.

A label's aggregations are features with exact windows, queried when the label is complete. The
outcome is computed from them afterwards, since it may also read the row.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.aggregations.count import count
from tondo.features.batch.kernel import compute_derived_feature
from tondo.features.batch.queries import Ints, Mask, to_contiguous
from tondo.features.definitions.labels import (
    Label,
    aggregation_view,
    label_view,
    named_aggregations,
    nominal_length,
    type_outcome,
)
from tondo.features.definitions.plan import OutputFeature, ServicePlan, ViewPlan
from tondo.features.definitions.views import Feature, FeatureView
from tondo.features.durations import Duration
from tondo.features.language.expressions import Ref, to_expr
from tondo.features.values.dtypes import DType

WINDOW_END = "window_end"
"""The time column of the rows that a label's plan is joined to."""


def label_plan(
    label: Label, lengths: Collection[int] = (), *, wait: int | None = None
) -> ServicePlan:
    """Returns the plan for windows of these lengths (µs), which ``WindowValues`` reads.

    ``wait`` replaces the label's. The source must have a schema.
    """
    lengths = lengths or [nominal_length(label)]
    wait = label.wait_us if wait is None else wait
    # Joins exclude the query time, so the query is one µs after the label is complete.
    ending = wait + (label.closed != "right")
    features: dict[str, Feature] = {}
    for length in lengths:
        for name, aggregation in named_aggregations(label).items():
            features[f"{name}_{length}"] = replace(aggregation, window=length, ending=ending)
            # A join writes errors as null. Only an error makes this feature null, too.
            features[f"{name}_is_null_{length}"] = Ref(f"{name}_{length}").is_null()
        events = replace(count(), window=length, ending=ending)
        features[f"has_events_{length}"] = events > 0
        if checks_ties(label):
            features[f"has_tie_{length}"] = events > replace(events, window=length - 1)
    view = label_view(label, features)
    view_plan = ViewPlan.from_view(view.name, view, view.entity.keys, tuple(features))
    outputs = tuple(OutputFeature(n, view.name, n, view_plan.dtypes[n]) for n in features)
    return ServicePlan("label", (view_plan,), (), outputs, lag=-wait - 1)


def checks_ties(label: Label) -> bool:
    """Whether an event at a row's own time would count only because ``closed`` is not set."""
    return label.closed is None and not label.after


def equivalent_view(label: Label) -> FeatureView:
    """Returns a view that computes as much of the outcome as a view can, for checks."""
    outcome = to_expr(label.outcome)
    if outcome.names():
        return aggregation_view(label)
    return label_view(label, {"outcome": outcome.over(Duration(nominal_length(label)))})


@dataclass(frozen=True, slots=True)
class WindowValues:
    """The result of joining a ``label_plan``, and the length of each row's window."""

    table: pa.Table
    row_lengths: Ints
    lengths: Iterable[int]

    def column(self, name: str) -> pa.Array:
        """Returns each row's value for its window."""
        first, *others = self.lengths
        values = to_contiguous(self.table[f"{name}_{first}"])
        for length in others:
            other_values = to_contiguous(self.table[f"{name}_{length}"])
            values = pc.if_else(pa.array(self.row_lengths == length), other_values, values)
        return values


class Outcome:
    """A label's outcome, typed for rows with the given columns. Raises DefinitionError."""

    def __init__(self, label: Label, row_types: Mapping[str, DType]) -> None:
        self._aggregations = named_aggregations(label)
        self._expr, self._schema, self.dtype = type_outcome(label, row_types)

    def compute(
        self, windows: WindowValues, row_columns: Mapping[str, pa.Array], times: pa.Array
    ) -> tuple[pa.Array, Mask]:
        """Returns the labels, and a mask of the rows that failed or were not queried."""
        columns, errors = dict(row_columns), {}
        for name, aggregation in self._aggregations.items():
            values = windows.column(name)
            if aggregation.kind in ("sum", "decayed_sum") and aggregation.group is None:
                values = values.fill_null(0)
            columns[f"@{name}"] = values
            errors[name] = np.asarray(windows.column(f"{name}_is_null").is_null())
        values, is_error = compute_derived_feature(self._expr, self._schema, columns, errors, times)
        assert is_error is not None
        return values, is_error
