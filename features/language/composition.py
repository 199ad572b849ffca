"""Gives internal names to the aggregations inside expressions, such as ``sum(a) / sum(b)``.

The engines see only named aggregations, and derived features that refer to them. The aggregations
inside a feature ``ratio`` are named ``ratio#1``, ``ratio#2`` and so on.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping

from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.equivalence import computation_key
from tondo.features.language.expressions import Aggregated, Call, Expr, Ref, walk
from tondo.features.language.hints import METHOD_HINTS
from tondo.features.language.internal_names import internal_name, is_internal
from tondo.features.values.frozen import structural_key

Feature = Aggregation | Expr

_AGGREGATION_OF_METHOD = {"n_unique": "distinct"} | {
    name: name for name in ("max", "mean", "median", "min", "quantile", "stddev", "sum", "variance")
}


def flatten(features: Mapping[str, Feature], *, share: bool = True) -> dict[str, Feature]:
    """Returns the features with every nested aggregation moved to an entry of its own.

    With ``share``, features that contain the same aggregation refer to a single entry.
    """
    flat_features = dict(features)
    composed = {
        name: feature
        for name, feature in sorted(features.items())
        if isinstance(feature, Expr) and aggregations_in(feature)
    }
    identify = computation_key if share else structural_key
    names: dict[Hashable, str] = {}
    if composed and share:
        names = {
            identify(each): name
            for name, each in sorted(features.items())
            if isinstance(each, Aggregation)
        }

    def to_reference(leaf: Expr) -> Expr:
        return Ref(names[identify(leaf.aggregation)]) if isinstance(leaf, Aggregated) else leaf

    for name, expr in composed.items():
        if not share:
            names.clear()
        aggregations = {identify(each): each for each in aggregations_in(expr)}
        for number, (key, aggregation) in enumerate(aggregations.items(), start=1):
            if key not in names:
                names[key] = internal_name(name, number)
                flat_features[names[key]] = aggregation
        flat_features[name] = map_leaves(expr, to_reference)
    return flat_features


def unflatten(features: Mapping[str, Feature]) -> dict[str, Feature]:
    """Reverses ``flatten(…, share=False)``."""

    def to_aggregation(leaf: Expr) -> Expr:
        if isinstance(leaf, Ref) and is_internal(leaf.name):
            aggregation = features.get(leaf.name)
            if isinstance(aggregation, Aggregation):
                return Aggregated(aggregation)
        return leaf

    return {
        name: map_leaves(feature, to_aggregation) if isinstance(feature, Expr) else feature
        for name, feature in features.items()
        if not is_internal(name)
    }


def aggregations_in(feature: Feature) -> list[Aggregation]:
    """Returns the distinct aggregations that a feature is or contains, from left to right."""
    if isinstance(feature, Aggregation):
        return [feature]
    return [*{node.aggregation: None for node in walk(feature) if isinstance(node, Aggregated)}]


def modify_aggregations(
    expr: Expr, method: str, modify: Callable[[Aggregation], Aggregation]
) -> Expr:
    """Applies a modifier to each aggregation. Raises DefinitionError if ambiguous."""
    aggregations = aggregations_in(expr)
    if any(isinstance(node, Ref) for node in walk(expr)):
        raise DefinitionError(
            f"{method}() cannot change a feature that ref() refers to",
            f"Call {method}() on the aggregation itself.",
        )
    if not aggregations:
        raise DefinitionError(f"{method}() requires an aggregation", METHOD_HINTS[method])
    if method == "over" and any(each.window or each.event_count for each in aggregations):
        raise DefinitionError(
            "over() is ambiguous: an aggregation in the expression already has a window",
            "Give each its own, as in count().over(days(1)) / count().over(days(7)).",
        )
    return map_leaves(
        expr,
        lambda leaf: Aggregated(modify(leaf.aggregation)) if isinstance(leaf, Aggregated) else leaf,
    )


def map_leaves(expr: Expr, function: Callable[[Expr], Expr]) -> Expr:
    """Replaces each leaf of an expression. Returns the same object if no leaf changes."""
    if not isinstance(expr, Call):
        return function(expr)
    args = tuple(map_leaves(arg, function) for arg in expr.args)
    is_unchanged = all(new is old for new, old in zip(args, expr.args, strict=True))
    return expr if is_unchanged else Call(expr.op, args, expr.params)


def aggregation_hint(feature: Expr, column: str) -> str:
    """Suggests how to aggregate a column that a feature reads directly."""
    for node in walk(feature):
        if isinstance(node, Call) and node.op in _AGGREGATION_OF_METHOD and column in node.names():
            arguments = f"col({column!r})" + ", 0.9" * (node.op == "quantile")
            return (
                f"To aggregate events, use f.{_AGGREGATION_OF_METHOD[node.op]}({arguments}). "
                f"The method .{node.op}() reduces one list or map."
            )
    return f"Use last(col({column!r})), or reference another feature with ref('…')."
