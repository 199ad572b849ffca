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

from tondo.features.batch.kernel import compute_derived_feature
from tondo.features.batch.queries import Ints, Mask, to_contiguous
from tondo.features.definitions.creations import collect_creations
from tondo.features.definitions.labels import Label
from tondo.features.definitions.periods import Period
from tondo.features.definitions.plan import OutputFeature, ServicePlan, ViewPlan
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import Feature, FeatureView, feature_quantities
from tondo.features.definitions.window_checks import MAX_ENDING_HOPS
from tondo.features.durations import Duration, duration
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregate_functions import count
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import aggregations_in, map_leaves
from tondo.features.language.derivation import infer_derived_types
from tondo.features.language.expressions import Aggregated, Expr, Ref, to_expr
from tondo.features.language.units import Units
from tondo.features.values.dtypes import DType
from tondo.features.values.windows import default_hop

WINDOW_END = "window_end"
"""The time column of the rows that a label's plan is joined to."""


def label_source(label: Label) -> Source:
    """Returns the source as a label reads it: an event that is too late for features may count."""
    source = label.source
    needs_keep = any(join.view.source.keep for join in source.joined_views)
    with collect_creations(None):
        return replace(source, lateness=None, keep=source.keep if needs_keep else None)


def label_plan(
    label: Label, lengths: Collection[int] = (), *, wait: int | None = None
) -> ServicePlan:
    """Returns the plan for windows of these lengths (µs), which ``WindowValues`` reads.

    ``wait`` replaces the label's. The source must have a schema.
    """
    lengths = lengths or [_nominal_length(label)]
    wait = label.wait_us if wait is None else wait
    # Joins exclude the query time, so the query is one µs after the label is complete.
    ending = wait + (label.closed != "right")
    features: dict[str, Feature] = {}
    for length in lengths:
        for name, aggregation in _named_aggregations(label).items():
            features[f"{name}_{length}"] = replace(aggregation, window=length, ending=ending)
            # A join writes errors as null. Only an error makes this feature null, too.
            features[f"{name}_is_null_{length}"] = Ref(f"{name}_{length}").is_null()
        events = replace(count(), window=length, ending=ending)
        features[f"has_events_{length}"] = events > 0
        if checks_ties(label):
            features[f"has_tie_{length}"] = events > replace(events, window=length - 1)
    view = _build_view(label, features)
    view_plan = ViewPlan.from_view(view.name, view, view.entity.keys, tuple(features))
    outputs = tuple(OutputFeature(n, view.name, n, view_plan.dtypes[n]) for n in features)
    return ServicePlan("label", (view_plan,), (), outputs, lag=-wait - 1)


def checks_ties(label: Label) -> bool:
    """Whether an event at a row's own time would count only because ``closed`` is not set."""
    return label.closed is None and not label.after


def max_wait(label: Label) -> int:
    """Returns the longest wait (µs) that a plan supports, allowing for short calendar windows."""
    return MAX_ENDING_HOPS * default_hop(_nominal_length(label) * 3 // 4) - 1


def _nominal_length(label: Label) -> int:
    return Period.of(label.within).longest


def _named_aggregations(label: Label) -> dict[str, Aggregation]:
    return {f"{a.kind}{i or ''}": a for i, a in enumerate(aggregations_in(label.outcome))}


def _build_view(label: Label, features: Mapping[str, Feature]) -> FeatureView:
    keys = {f"key_{index}": column for index, column in enumerate(label.keys.values())}
    with collect_creations(None):
        entity = Entity("label", key=[*keys], type=[*label.key_types.values()])
        source = label_source(label)
        return FeatureView(
            "label", entity=entity, source=source, features=features, hop=1, key=keys
        )


def check_types(label: Label) -> None:
    """Raises DefinitionError if the label does not fit its source's schema."""
    if label.wait_us > max_wait(label):
        raise DefinitionError(
            f"a wait of {duration(label.wait_us)} is too long for such a short label window",
            f"Set wait= to less than {duration(max_wait(label) + 1)}, or use a longer within=.",
        )
    if to_expr(label.outcome).names():  # the types of the row's columns are not known yet
        _aggregation_view(label)
    else:
        Outcome(label, {})


def windowed_aggregations(label: Label) -> dict[str, Aggregation]:
    """Returns a label's aggregations by name, with windows of about its length."""
    length = _nominal_length(label)
    return {name: replace(each, window=length) for name, each in _named_aggregations(label).items()}


def _aggregation_view(label: Label) -> FeatureView:
    return _build_view(label, windowed_aggregations(label))


def equivalent_view(label: Label) -> FeatureView:
    """Returns a view that computes as much of the outcome as a view can, for checks."""
    outcome = to_expr(label.outcome)
    if outcome.names():
        return _aggregation_view(label)
    return _build_view(label, {"outcome": outcome.over(Duration(_nominal_length(label)))})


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
        self._aggregations, view = _named_aggregations(label), _aggregation_view(label)
        names = {aggregation: name for name, aggregation in self._aggregations.items()}

        def to_reference(leaf: Expr) -> Expr:
            return Ref(names[leaf.aggregation]) if isinstance(leaf, Aggregated) else leaf

        features = {"outcome": map_leaves(to_expr(label.outcome), to_reference)}
        units = Units(row_types, feature_quantities(view))
        features = units.convert_all("label", features, ["outcome"])
        self._expr = features["outcome"]
        self._schema = {**row_types, **{f"@{n}": dtype for n, dtype in view.dtypes().items()}}
        self.dtype = infer_derived_types("label", features, ("outcome",), self._schema)["outcome"]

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
