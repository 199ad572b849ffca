"""The aggregation ``histogram``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation
from tondo.features.language.aggregation_kinds import AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("histogram(col('x'))")
def histogram(value: Any) -> Aggregation:
    """Counts the occurrences of each value, as a map from value to count.

    The feature enters the ``error`` state above 1,000 distinct values.
    """
    return build_aggregation("histogram", value)


KIND = AggregationKind(
    result="map<str,int>",
    counts_values=True,
    is_large=True,
    limit="more than 1,000 distinct values in a histogram",
    algebra=lambda spec, dtype: engines.ValueHistogram(),
    kernel=lambda slot, values: engines.histogram(values.intervals, values.column, values.entities),
)
