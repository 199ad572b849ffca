"""The aggregation ``corr``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation, to_input
from tondo.features.language.aggregation_kinds import NUMBERS_AND_FLAGS, AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("corr(col('x'), col('y'))")
def corr(a: Any, b: Any) -> Aggregation:
    """Computes Pearson's correlation of two numbers or times.

    Events in which either is null are skipped. The result is null unless both vary.
    """
    return build_aggregation("corr", a, against=to_input("corr", b))


def _formula(is_sample: bool, n: Any, y: Any, x: Any, xy: Any, xx: Any, yy: Any) -> tuple[Any, Any]:
    covariance = n * xy - x * y
    return (covariance, covariance), (n * xx - x * x, n * yy - y * y)


_PRODUCTS = ((0,), (1,), (0, 1), (1, 1), (0, 0))
"""The formula takes the sums of y, x, xy, x² and y²."""

KIND = AggregationKind(
    result="float",
    accepts=(*NUMBERS_AND_FLAGS, "time"),
    accepts_second=(*NUMBERS_AND_FLAGS, "time"),
    has_no_unit=True,
    algebra=lambda spec, dtype: engines.Moments(
        engines.Statistic(_formula, _PRODUCTS, degrees=(0, 0), is_root=True),
        dtype,
        spec.is_population,
    ),
    kernel=lambda slot, values: engines.moments(slot.inner, values.intervals, values.column),
)
