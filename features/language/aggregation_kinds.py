"""The properties of each kind of aggregation.

A new kind needs a function in ``aggregate_functions``, a row here, an algebra in
``algebra.factories`` and a kernel in ``batch.aggregators``. All other tables are optional
fast paths.
"""

from __future__ import annotations

from dataclasses import dataclass

from tondo.features.values.dtypes import DType

_NUMBERS = ("int", "float")
_NUMBERS_AND_FLAGS = (*_NUMBERS, "bool")


@dataclass(frozen=True, slots=True)
class AggregationKind:
    """The types and properties of one kind of aggregation.

    Attributes:
        result: The type of the result, or None if it is that of the input.
        accepts: The types of the input, or None for every scalar type.
        keeps_unit: Whether the result has the unit of the input.
        returns_values: Whether the result consists of unchanged input values.
        counts_values: Whether the state can list every distinct input value.
        is_large: Whether the state can be large, so that it is best read on its own.
        limit: What exceeds the limit on the state, and makes the value an error.
    """

    result: DType | None = None
    accepts: tuple[DType, ...] | None = None
    keeps_unit: bool = False
    returns_values: bool = False
    counts_values: bool = False
    is_large: bool = False
    limit: str | None = None


_SELECTION = AggregationKind(keeps_unit=True, returns_values=True)
_AVERAGE = AggregationKind("float", _NUMBERS_AND_FLAGS, keeps_unit=True)
_QUANTILE = AggregationKind("float", _NUMBERS, keeps_unit=True, counts_values=True, is_large=True)

KINDS: dict[str, AggregationKind] = {
    "count": AggregationKind("int"),
    "sum": AggregationKind(accepts=_NUMBERS_AND_FLAGS, keeps_unit=True),
    **dict.fromkeys(("mean", "decayed_mean", "decayed_sum"), _AVERAGE),
    **dict.fromkeys(("min", "max", "first", "last", "top_k"), _SELECTION),
    **dict.fromkeys(("variance", "skew", "kurtosis"), AggregationKind("float", _NUMBERS)),
    **dict.fromkeys(("slope", "corr", "cov"), AggregationKind("float", _NUMBERS_AND_FLAGS)),
    **dict.fromkeys(("median", "quantile"), _QUANTILE),
    "stddev": AggregationKind("float", _NUMBERS, keeps_unit=True),
    "approx_quantiles": AggregationKind("list<float>", _NUMBERS, keeps_unit=True, is_large=True),
    "approx_distinct": AggregationKind("int", is_large=True),
    "distinct": AggregationKind(
        "int",
        counts_values=True,
        is_large=True,
        limit="more than 10,000 distinct values (approx_distinct has no limit)",
    ),
    "histogram": AggregationKind(
        "map<str,int>",
        counts_values=True,
        is_large=True,
        limit="more than 1,000 distinct values in a histogram",
    ),
    "mode": AggregationKind(
        keeps_unit=True,
        returns_values=True,
        counts_values=True,
        is_large=True,
        limit="more than 10,000 distinct values in a mode",
    ),
}
