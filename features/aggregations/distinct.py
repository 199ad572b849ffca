"""The aggregation ``distinct``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation
from tondo.features.language.aggregation_kinds import AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("distinct(col('x')). For pairs, pass col('a') + '/' + col('b').cast(str)")
def distinct(value: Any) -> Aggregation:
    """Counts distinct non-null values exactly.

    The feature enters the ``error`` state above 10,000 distinct values. Use ``approx_distinct`` for
    higher cardinalities.
    """
    return build_aggregation("distinct", value)


KIND = AggregationKind(
    result="int",
    is_count=True,
    counts_values=True,
    is_large=True,
    limit="more than 10,000 distinct values (approx_distinct has no limit)",
    algebra=lambda spec, dtype: engines.Distinct(),
    kernel=lambda slot, values: engines.distinct(values.intervals, values.column, values.entities),
)
