"""The aggregation ``top_k``."""

from __future__ import annotations

from typing import Any

from tondo.features.aggregations import engines
from tondo.features.language.aggregation_arguments import build_aggregation, validate_k
from tondo.features.language.aggregation_kinds import AggregationKind
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.functions.registry import explain_arguments


@explain_arguments("top_k(col('x'), 3)")
def top_k(value: Any, k: int) -> Aggregation:
    """Lists the ``k`` largest non-null values in descending order, including duplicates."""
    return build_aggregation("top_k", value, k=validate_k("top_k", k))


KIND = AggregationKind(
    keeps_unit=True,
    returns_values=True,
    algebra=lambda spec, dtype: engines.TopK(spec.k or 1),
    kernel=lambda slot, values: engines.top_k_values(slot.spec.k, values.intervals, values.column),
)
