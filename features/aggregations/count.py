"""The aggregation ``count``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation
from tondo.features.language.aggregation_kinds import AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("count(col('x')). To count different values, use distinct(col('x'))")
def count(value: Any = None) -> Aggregation:
    """Counts events, or an expression's non-null values.

    For example, ``count().where(col("amount") > 100).over(days(7))``.

    Args:
        value: The expression to count. Omit it to count all events.
    """
    return Aggregation("count") if value is None else build_aggregation("count", value)


KIND = AggregationKind(
    result="int",
    is_count=True,
    accepts_lists=True,
    is_reversible=True,
    algebra=lambda spec, dtype: engines.Count(),
    kernel=lambda slot, values: engines.count_events(values.intervals, values.signs),
)
