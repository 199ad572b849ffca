"""The aggregation ``quantile``."""

from __future__ import annotations

from typing import Any

import numpy as np

from tondo.features.aggregations import engines
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregation_arguments import build_aggregation
from tondo.features.language.aggregation_kinds import NUMBERS, AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("quantile(col('x'), 0.9)")
def quantile(value: Any, quantile: float) -> Aggregation:
    """Computes a quantile, interpolating linearly between the two nearest values.

    It is exact for up to 100 values, and over ``events(n)``. Otherwise each value is first rounded
    by less than 1%, but not beyond the minimum or maximum.

    Args:
        value: A numeric expression.
        quantile: A number from 0 to 1, such as 0.9.
    """
    is_number = isinstance(quantile, int | float | np.number) and not isinstance(quantile, bool)
    if not is_number or not 0 <= quantile <= 1:
        raise DefinitionError(
            f"quantile(…, {quantile!r}) requires a number from 0 to 1",
            "Pass 0.9 for the 90th percentile. For a list, use approx_quantiles(…, [0.5, 0.9]).",
        )
    return build_aggregation("quantile", value, quantiles=(float(quantile),))


KIND = AggregationKind(
    result="float",
    accepts=NUMBERS,
    keeps_unit=True,
    counts_values=True,
    is_large=True,
    algebra=lambda spec, dtype: engines.Quantile(
        spec.quantiles[0], is_exact=spec.event_count is not None
    ),
    kernel=lambda slot, values: engines.checked_quantile(slot, values),
)
