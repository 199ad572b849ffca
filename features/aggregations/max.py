"""The aggregation ``max``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation
from tondo.features.language.aggregation_kinds import AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("max(col('x')). For the larger of two values, use greatest(a, b)")
def max(value: Any) -> Aggregation:
    """Computes the maximum of an expression's non-null values."""
    return build_aggregation("max", value)


KIND = AggregationKind(
    keeps_unit=True,
    returns_values=True,
    algebra=lambda spec, dtype: engines.MinMax(spec.kind),
    kernel=lambda slot, values: engines.min_or_max(slot.spec.kind, values.intervals, values.column),
)
