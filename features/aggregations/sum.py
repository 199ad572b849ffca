"""The aggregation ``sum``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation
from tondo.features.language.aggregation_kinds import NUMBERS_AND_FLAGS, AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("sum(col('x'))")
def sum(value: Any) -> Aggregation:
    """Sums the non-null values of an expression.

    Booleans are treated as 1 and 0. The result is null if there are no values.
    """
    return build_aggregation("sum", value)


KIND = AggregationKind(
    result=lambda dtype: "int" if dtype == "bool" else dtype,
    accepts=NUMBERS_AND_FLAGS,
    keeps_unit=True,
    is_reversible=True,
    algebra=lambda spec, dtype: engines.create_sum(spec.kind, dtype),
    kernel=lambda slot, values: values.sums.sum(),
)
