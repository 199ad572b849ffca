"""Warnings of a plan about features that are valid, but rarely mean what they seem to say."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator

from tondo.app.control.resources import Resource
from tondo.features.aggregations import Aggregation
from tondo.features.definitions import Feature, FeatureView, RequestView
from tondo.features.language.expressions import Call, Expr, Lit, walk

_COMPARISONS = frozenset({"eq", "ne", "lt", "le", "gt", "ge", "is_in"})
_CONDITIONS = _COMPARISONS | {"and", "or", "not", "is_null", "contains", "starts_with", "ends_with"}


def feature_warnings(resources: Iterable[Resource]) -> Iterator[str]:
    """The warnings about the features of the views among the resources."""
    for resource in resources:
        view = resource.definition
        if isinstance(view, FeatureView | RequestView):
            for name, feature in view.features.items():
                yield from (f"{resource.address}: {name} {text}" for text in _problems(feature))


def _problems(feature: Feature) -> Iterator[str]:
    if isinstance(feature, Aggregation):
        if (
            feature.kind == "count"
            and isinstance(feature.of, Call)
            and feature.of.op in _CONDITIONS
        ):
            yield (
                "also counts the events for which its condition is false. To count only those for "
                "which it is true, write count().where(…)."
            )
        expressions = feature.expressions()
    else:
        expressions = (feature,)
    if any(_compares_with_nan(node) for expr in expressions for node in walk(expr)):
        yield (
            "compares with NaN, which equals nothing. Use is_null() for missing values, and "
            "x != x for NaN."
        )


def _compares_with_nan(node: Expr) -> bool:
    args = node.args if isinstance(node, Call) and node.op in _COMPARISONS else ()
    return any(
        isinstance(a, Lit) and isinstance(a.value, float) and math.isnan(a.value) for a in args
    )
