"""The aggregation ``cov``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation, to_input, validate_ddof
from tondo.features.language.aggregation_kinds import NUMBERS_AND_FLAGS, AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("cov(col('x'), col('y'))")
def cov(a: Any, b: Any, *, ddof: int = 1) -> Aggregation:
    """Computes the sample covariance, or with ``ddof=0`` the population covariance.

    Events in which either number is null are skipped. A sample needs at least two events.
    """
    return build_aggregation(
        "cov", a, against=to_input("cov", b), is_population=validate_ddof("cov", ddof)
    )


def _formula(is_sample: bool, n: Any, y: Any, x: Any, xy: Any) -> tuple[Any, Any]:
    return (n * xy - x * y,), (n * (n - 1 if is_sample else n),)


_PRODUCTS = ((0,), (1,), (0, 1))
"""The formula takes the sums of y, x and xy."""

KIND = AggregationKind(
    result="float",
    accepts=NUMBERS_AND_FLAGS,
    accepts_second=NUMBERS_AND_FLAGS,
    algebra=lambda spec, dtype: engines.Moments(
        engines.Statistic(_formula, _PRODUCTS, degrees=(1, 1)), dtype, spec.is_population
    ),
    kernel=lambda slot, values: engines.moments(slot.inner, values.intervals, values.column),
)
