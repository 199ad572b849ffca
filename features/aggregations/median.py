"""The aggregation ``median``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation
from tondo.features.language.aggregation_kinds import NUMBERS, AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("median(col('x'))")
def median(value: Any) -> Aggregation:
    """Computes the middle value, or the mean of the middle two.

    It is exact for up to 100 values, and over ``events(n)``. Otherwise each value is first rounded
    by less than 1%, but not beyond the minimum or maximum.
    """
    return build_aggregation("median", value)


KIND = AggregationKind(
    result="float",
    accepts=NUMBERS,
    keeps_unit=True,
    counts_values=True,
    is_large=True,
    algebra=lambda spec, dtype: engines.Quantile(0.5, is_exact=spec.event_count is not None),
    kernel=lambda slot, values: engines.checked_quantile(slot, values),
)
