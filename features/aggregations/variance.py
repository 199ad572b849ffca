"""The aggregation ``variance``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation, validate_ddof
from tondo.features.language.aggregation_kinds import NUMBERS, AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("variance(col('x'), ddof=0)")
def variance(value: Any, *, ddof: int = 1) -> Aggregation:
    """Computes the sample variance. The result is null for fewer than two values.

    Args:
        value: A numeric expression.
        ddof: 0 for the population variance, which is 0 for a single value.
    """
    return build_aggregation("variance", value, is_population=validate_ddof("variance", ddof))


KIND = AggregationKind(
    result="float",
    accepts=NUMBERS,
    algebra=lambda spec, dtype: engines.Variance(spec.kind, spec.is_population),
    kernel=lambda slot, values: values.sums.variance(0 if slot.spec.is_population else 1),
)
