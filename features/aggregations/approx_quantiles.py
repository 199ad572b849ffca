"""The aggregation ``approx_quantiles``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from tondo.features.aggregations import engines
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregation_arguments import build_aggregation
from tondo.features.language.aggregation_kinds import NUMBERS, AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("approx_quantiles(col('x'), [0.5, 0.9])")
def approx_quantiles(value: Any, quantiles: Sequence[float]) -> Aggregation:
    """Estimates nearest-rank quantiles, with a relative error of at most 1%.

    Args:
        value: A numeric expression.
        quantiles: Numbers from 0 to 1, such as ``[0.5, 0.9]``.
    """
    has_items = isinstance(quantiles, (list, tuple)) and len(quantiles) > 0
    if not has_items or not all(type(q) in (int, float) and 0 <= q <= 1 for q in quantiles):
        raise DefinitionError(
            f"approx_quantiles(…, {quantiles!r}) requires a list of numbers from 0 to 1",
            "Pass a list such as [0.5, 0.9].",
        )
    return build_aggregation("approx_quantiles", value, quantiles=tuple(map(float, quantiles)))


KIND = AggregationKind(
    result="list<float>",
    accepts=NUMBERS,
    keeps_unit=True,
    is_large=True,
    algebra=lambda spec, dtype: engines.Quantiles(spec.quantiles),
    kernel=lambda slot, values: engines.approx_quantiles(
        slot.spec.quantiles, values.intervals, values.column, values.entities
    ),
)
