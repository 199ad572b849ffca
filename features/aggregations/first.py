"""The aggregation ``first``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import first_or_last
from tondo.features.language.aggregation_kinds import AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("first(col('x'), k=3)")
def first(value: Any, k: int | None = None, *, distinct: bool = False) -> Aggregation:
    """Selects the earliest non-null value.

    Args:
        value: The expression to aggregate.
        k: If set, the result is a list of the earliest ``k`` values, oldest first.
        distinct: Whether to list each value only at its earliest occurrence.
    """
    return first_or_last("first", value, k, distinct)


KIND = AggregationKind(
    accepts_lists=True,
    keeps_unit=True,
    returns_values=True,
    algebra=lambda spec, dtype: engines.create_first_last(spec, dtype),
    kernel=lambda slot, values: engines.first_or_last_values(slot.spec, values),
)
