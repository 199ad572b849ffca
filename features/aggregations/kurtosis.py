"""The aggregation ``kurtosis``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation, validate_flag
from tondo.features.language.aggregation_kinds import NUMBERS, AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("kurtosis(col('x'))")
def kurtosis(value: Any, *, bias: bool = True) -> Aggregation:
    """Computes the excess kurtosis. The result is null unless the values vary.

    Args:
        value: A numeric expression.
        bias: False to correct for the sample size, as pandas does. That needs four values.
    """
    return build_aggregation(
        "kurtosis", value, is_population=validate_flag("kurtosis", "bias", bias)
    )


def _formula(is_sample: bool, n: Any, s1: Any, s2: Any, s3: Any, s4: Any) -> tuple[Any, Any]:
    m2 = n * s2 - s1 * s1
    m2_squared = m2 * m2
    excess = n * n * (n * s4 - s1 * s3 * 4 + s2 * s2 * 3) - m2_squared * 6  # m4 − 3 · m2²
    if is_sample:
        return (excess * (n + 1) + m2_squared * 6, n - 1), (m2_squared, (n - 2) * (n - 3))
    return (excess,), (m2_squared,)


_PRODUCTS = ((0,), (0, 0), (0, 0, 0), (0, 0, 0, 0))
"""The formula takes the sums of the first four powers."""

KIND = AggregationKind(
    result="float",
    accepts=NUMBERS,
    has_no_unit=True,
    algebra=lambda spec, dtype: engines.Moments(
        engines.Statistic(_formula, _PRODUCTS, degrees=(0,), min_sample=4),
        dtype,
        spec.is_population,
    ),
    kernel=lambda slot, values: engines.moments(slot.inner, values.intervals, values.column),
)
