"""The aggregation ``approx_distinct``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation
from tondo.features.language.aggregation_kinds import AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("approx_distinct(col('x')). For pairs, pass col('a') + '/' + col('b').cast(str)")
def approx_distinct(value: Any) -> Aggregation:
    """Estimates the number of distinct non-null values, with a standard error of 1.6%."""
    return build_aggregation("approx_distinct", value)


KIND = AggregationKind(
    result="int",
    is_count=True,
    is_large=True,
    algebra=lambda spec, dtype: engines.HyperLogLog(),
    kernel=lambda slot, values: engines.approx_distinct(values.intervals, values.column),
)
