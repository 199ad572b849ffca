"""Dependency ordering and type inference for derived features."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager

from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Call, Expr, Ref, uses_query_time
from tondo.features.language.internal_names import public_name
from tondo.features.language.types import infer_dtype
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean

MAX_EXPR_DEPTH, MAX_EXPR_NODES = 100, 10_000


def check_expr_size(context: str, expr: Expr) -> None:
    """Raises DefinitionError if an expression exceeds the depth or node limit."""
    node_count, level = 0, [expr]
    for _ in range(MAX_EXPR_DEPTH):
        level = [arg for node in level if isinstance(node, Call) for arg in node.args]
        node_count += len(level)
        if node_count > MAX_EXPR_NODES:
            break
    if level:
        raise DefinitionError(
            f"{context} is too complex: expressions are limited to {MAX_EXPR_DEPTH} levels of "
            f"nesting and {MAX_EXPR_NODES} operations",
            "Split the expression into separate features, and reference them with ref('…').",
        )


def feature_references(expr: Expr) -> tuple[str, ...]:
    """Returns the feature names that an expression references with ``ref``."""
    return tuple(name[1:] for name in expr.names() if name.startswith("@"))


def evaluation_order(
    place: str, derived: Mapping[str, Expr], aggregated: Collection[str]
) -> tuple[str, ...]:
    """Returns the derived features in dependency order, ignoring references to other views.

    Raises DefinitionError for an unknown feature and for a cycle.
    """
    order: dict[str, None] = {}
    for name in derived:
        _visit(place, derived, aggregated, (name,), order)
    return tuple(order)


def _visit(
    view: str,
    derived_features: Mapping[str, Expr],
    aggregation_names: Collection[str],
    path: tuple[str, ...],
    order: dict[str, None],
) -> None:
    name = path[-1]
    if name in path[:-1]:
        raise DefinitionError(
            f"{view}:{name} depends on itself: {' → '.join(path)}",
            "Break the cycle by referencing an aggregation instead.",
        )
    if name in order or name in aggregation_names or ":" in name:
        return
    if name not in derived_features:
        raise DefinitionError(
            f"{view}:{path[-2]} references unknown feature {name!r}",
            did_you_mean(
                name,
                dict.fromkeys((*derived_features, *map(public_name, aggregation_names))),
                "features",
            ),
        )
    for dependency in feature_references(derived_features[name]):
        _visit(view, derived_features, aggregation_names, (*path, dependency), order)
    order[name] = None


def with_dependencies(
    features: Collection[str], derived_features: Mapping[str, Expr], order: tuple[str, ...]
) -> set[str]:
    """Returns these features and their transitive dependencies."""
    required_features = set(features)
    for name in reversed(order):
        if name in required_features:
            required_features.update(feature_references(derived_features[name]))
    return required_features


def time_dependent_features(
    derived_features: Sequence[tuple[str, Expr]], aggregations: Mapping[str, Aggregation]
) -> set[str]:
    """The features whose value changes with the query time, even if their events do not."""
    names = {name for name, each in aggregations.items() if each.kind == "decayed_sum"}
    for name, expr in derived_features:
        if uses_query_time(expr) or not names.isdisjoint(feature_references(expr)):
            names.add(name)
    return names


def infer_derived_types(
    view: str,
    derived_features: Mapping[str, Expr],
    order: tuple[str, ...],
    schema: Mapping[str, DType],
) -> dict[str, DType]:
    """Infers derived feature types in dependency order. Raises DefinitionError."""
    dtypes = dict(schema)
    for name in order:
        with error_context(f"{view}:{name}"):
            dtypes[f"@{name}"] = infer_dtype(derived_features[name], dtypes)
    return {name: dtypes[f"@{name}"] for name in order}


@contextmanager
def error_context(context: str) -> Iterator[None]:
    """Prefixes any DefinitionError raised in the block with a location, such as a feature name."""
    try:
        yield
    except DefinitionError as error:
        raise DefinitionError(f"{context}: {error.what}", error.hint) from None


def rename_refs(expr: Expr, names: Mapping[str, str]) -> Expr:
    """Returns a copy of an expression with its feature references renamed."""
    if isinstance(expr, Ref):
        return Ref(names.get(expr.name, expr.name))
    if isinstance(expr, Call):
        args = tuple(rename_refs(arg, names) for arg in expr.args)
        return Call(expr.op, args, expr.params)
    return expr
