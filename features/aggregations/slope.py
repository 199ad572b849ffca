"""The aggregation ``slope``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation, to_input
from tondo.features.language.aggregation_kinds import NUMBERS_AND_FLAGS, AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("slope(col('x'), col('at'))")
def slope(y: Any, x: Any) -> Aggregation:
    """Computes the least-squares slope of ``y`` against ``x``; per day if ``x`` is a time.

    Events in which either is null are skipped. The result is null unless ``x`` varies.
    """
    return build_aggregation("slope", y, against=to_input("slope", x))


def _formula(is_sample: bool, n: Any, y: Any, x: Any, xy: Any, xx: Any) -> tuple[Any, Any]:
    return (n * xy - x * y,), (n * xx - x * x,)


_PRODUCTS = ((0,), (1,), (0, 1), (1, 1))
"""The formula takes the sums of y, x, xy and x²."""

KIND = AggregationKind(
    result="float",
    accepts=NUMBERS_AND_FLAGS,
    accepts_second=(*NUMBERS_AND_FLAGS, "time"),
    algebra=lambda spec, dtype: engines.Moments(
        engines.Statistic(_formula, _PRODUCTS, degrees=(1, -1), is_rate=True),
        dtype,
        spec.is_population,
    ),
    kernel=lambda slot, values: engines.moments(slot.inner, values.intervals, values.column),
)
