"""The aggregation ``decayed_mean``."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation
from tondo.features.language.aggregation_kinds import NUMBERS_AND_FLAGS, AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments
from tondo.features.values.checks import require_duration


@explain_arguments("decayed_mean(col('x'), half_life=days(7))")
def decayed_mean(value: Any, half_life: int | timedelta) -> Aggregation:
    """Computes a weighted mean, in which an event's weight halves with every half-life of age.

    Args:
        value: A numeric or boolean expression.
        half_life: A duration such as ``days(7)``.
    """
    half_life = require_duration("decayed_mean()", "half_life", half_life)
    return build_aggregation("decayed_mean", value, half_life=half_life)


KIND = AggregationKind(
    result="float",
    accepts=NUMBERS_AND_FLAGS,
    keeps_unit=True,
    algebra=lambda spec, dtype: engines.Decayed(spec.kind, int(spec.half_life or 0)),
    kernel=lambda slot, values: engines.decayed(
        slot.inner,
        values.intervals,
        values.column,
        values.entities,
        values.times,
        values.query_times,
    ),
)
