"""Gives internal names to the aggregations inside expressions, such as ``sum(a) / sum(b)``.

The engines see only named aggregations, and derived features that refer to them. The aggregations
inside a feature ``ratio`` are named ``ratio#1``, ``ratio#2`` and so on.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping

from tondo.features.language.aggregations import Aggregation
from tondo.features.language.equivalence import computation_key
from tondo.features.language.expressions import Aggregated, Call, Expr, Ref, walk
from tondo.features.values.frozen import structural_key

Feature = Aggregation | Expr
_SEPARATOR = "#"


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
                names[key] = f"{name}{_SEPARATOR}{number}"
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


def is_internal(name: str) -> bool:
    """Whether ``flatten`` made up this name."""
    return _SEPARATOR in name


def public_name(name: str) -> str:
    """Returns the name of the feature that contains an aggregation, for use in messages."""
    return name.partition(_SEPARATOR)[0]


def map_leaves(expr: Expr, function: Callable[[Expr], Expr]) -> Expr:
    """Replaces each leaf of an expression. Returns the same object if no leaf changes."""
    if not isinstance(expr, Call):
        return function(expr)
    args = tuple(map_leaves(arg, function) for arg in expr.args)
    is_unchanged = all(new is old for new, old in zip(args, expr.args, strict=True))
    return expr if is_unchanged else Call(expr.op, args, expr.params)
