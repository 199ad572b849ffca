"""The aggregation ``skew``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation, validate_flag
from tondo.features.language.aggregation_kinds import NUMBERS, AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("skew(col('x'))")
def skew(value: Any, *, bias: bool = True) -> Aggregation:
    """Computes the skewness. The result is null unless the values vary.

    Args:
        value: A numeric expression.
        bias: False to correct for the sample size, as pandas does. That needs three values.
    """
    return build_aggregation("skew", value, is_population=validate_flag("skew", "bias", bias))


def _formula(is_sample: bool, n: Any, s1: Any, s2: Any, s3: Any) -> tuple[Any, Any]:
    # mk is the k-th central moment times n**k.
    square = s1 * s1
    m2 = n * s2 - square
    m3 = n * n * s3 - s1 * (m2 * 3 + square)
    if is_sample:
        return (m3, m3, n * (n - 1)), (m2, m2, m2, (n - 2) * (n - 2))
    return (m3, m3), (m2, m2, m2)


_PRODUCTS = ((0,), (0, 0), (0, 0, 0))
"""The formula takes the sums of the first three powers."""

KIND = AggregationKind(
    result="float",
    accepts=NUMBERS,
    has_no_unit=True,
    algebra=lambda spec, dtype: engines.Moments(
        engines.Statistic(_formula, _PRODUCTS, degrees=(0,), min_sample=3, is_root=True),
        dtype,
        spec.is_population,
    ),
    kernel=lambda slot, values: engines.moments(slot.inner, values.intervals, values.column),
)
