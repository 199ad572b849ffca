"""The aggregation ``mode``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation
from tondo.features.language.aggregation_kinds import AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("mode(col('x'))")
def mode(value: Any) -> Aggregation:
    """Selects the most frequent non-null value, or the smallest of them on a tie.

    The feature enters the ``error`` state above 10,000 distinct values.
    """
    return build_aggregation("mode", value)


KIND = AggregationKind(
    keeps_unit=True,
    returns_values=True,
    counts_values=True,
    is_large=True,
    limit="more than 10,000 distinct values in a mode",
    algebra=lambda spec, dtype: engines.Mode(),
    kernel=lambda slot, values: engines.mode(values.intervals, values.column, values.entities),
)
