"""Recognizes features that may predate the automatic conversion of durations.

Those may convert by hand, as in ``age / days(1) * 1e6``, and must keep their values. A feature that
uses a later part of the language has no such reading.
"""

from __future__ import annotations

from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Call, Expr, walk

# Never extend these sets: that would change the values of stored definitions.
_OPS = frozenset({
    "abs", "add", "and", "cast", "ceil", "clip", "contains", "cosine", "day", "div", "dot",
    "ends_with", "eq", "fill_null", "floor", "floordiv", "ge", "geo_distance", "gt", "hash_bucket",
    "hour", "if", "in_zone", "is_in", "is_null", "le", "length", "log", "lower", "lt", "minute",
    "mod", "month", "mul", "ne", "neg", "not", "or", "round", "second", "sqrt", "starts_with",
    "strip", "sub", "substring", "upper", "weekday", "year",
})  # fmt: skip
_KINDS = frozenset({
    "approx_distinct", "approx_quantiles", "count", "distinct", "first", "histogram", "last", "max",
    "mean", "min", "stddev", "sum", "top_k", "variance",
})  # fmt: skip


def is_legacy(feature: Aggregation | Expr) -> bool:
    """Whether a flattened feature uses only the original functions and options."""
    if isinstance(feature, Expr):
        return all(node.op in _OPS for node in walk(feature) if isinstance(node, Call))
    has_later_option = (
        feature.ending is not None
        or feature.event_count is not None
        or feature.includes_request
        or feature.is_distinct
        or feature.is_population
        or feature.position is not None
        or isinstance(feature.group, Expr)
    )
    return (
        feature.kind in _KINDS
        and not has_later_option
        and all(map(is_legacy, feature.expressions()))
    )
