"""Finds features whose values can be keys of an entity, such as ``last(col("customer_id"))``."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import chain

from tondo.app.catalog.key_lineage import KeyLineage
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.request_events import supporting_aggregations
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, RequestView, ViewRole, joined_views
from tondo.features.language.aggregation_kinds import KINDS
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.derivation import feature_references
from tondo.features.language.expressions import Call, Col, Expr, walk
from tondo.features.language.functions.casts import CAST_OPS
from tondo.features.language.previous import previous_nodes, without_previous

KeyBearingColumns = dict[str, bool]
"""Maps each column or feature that may contain the key to whether numeric matches count.

If False, only strings are matched, because numbers such as histogram counts would equal the key
only by coincidence.
"""
_MAP_KEY_OPS = frozenset({"arg_max", "arg_min", "keys"})
_SELECTING_OPS = frozenset(
    {"cast", "coalesce", "fill_null", "greatest", "if", "least", "max", "min", "mode"}
    | {"set_intersection", "try_cast"}
    | {"lookup"}  # its default
    | {"concat_list", "drop_nulls", "gather", "get", "reverse", "slice", "sort", "unique", "values"}
)
"""The functions that can return one of their input values unchanged."""


def plan_key_features(lineage: KeyLineage, plan: ServicePlan) -> KeyBearingColumns:
    """Returns the plan's output columns that may contain the key."""
    roles = ((part.role, part.view) for part in plan.views)
    return _output_key_features(lineage, roles, [part.view for part in plan.requests])


def model_key_features(lineage: KeyLineage, family: str) -> KeyBearingColumns:
    """Returns the features that may contain the key in any version of a model family."""
    inventory = lineage.inventory
    views = [use.view for use in inventory.model_uses(family)]
    members = chain(*(each.item.views for each in chain(*inventory.services.values())))
    roles = [(m.role, m.view) for m in members if isinstance(m, ViewRole) and m.view in views]
    roles += [(view.name, view) for view in views]
    return _output_key_features(
        lineage, roles, [each.item for each in chain(*inventory.requests.values())]
    )


def input_key_features(
    lineage: KeyLineage, family: str, keys: Iterable[tuple[str, ...]]
) -> KeyBearingColumns:
    """Extends ``model_key_features`` with features computed from the request fields ``keys``."""
    fields, values = {columns[0] for columns in keys if len(columns) == 1}, KeyBearingColumns()
    for view in (each.item for each in chain(*lineage.inventory.requests.values())):
        for name, expr in view.features.items():
            if not fields.isdisjoint(expr.names()):
                values[f"{view.name}__{name}"] = isinstance(expr, Col)
    return model_key_features(lineage, family) | values


def cell_key_columns(lineage: KeyLineage, view: FeatureView) -> set[str]:
    """Returns the source columns that may put the key in other entities' online features."""
    aggregations = [*view.aggregations.values()]
    if not view.source.is_open:
        aggregations += supporting_aggregations(view.source, aggregations).values()
    stored_columns = chain(*map(_stored_columns, aggregations))
    return {*stored_columns}.intersection(_source_key_columns(lineage, view.source)) - {
        *view.event_key_columns
    }


def _stored_columns(aggregation: Aggregation) -> list[str]:
    kind = KINDS[aggregation.kind]
    # A window of events keeps their inputs, whatever it computes from them.
    has_values = kind.returns_values or kind.counts_values or aggregation.event_count is not None
    # Checkpoints keep what previous() reads.
    previous_columns = [name for node in previous_nodes(aggregation) for name in node.names()]
    # An event of last_events is stored whole, even if the view returns only one of its columns.
    siblings = [name for each in aggregation.siblings for name in each.names()]
    return _input_columns(aggregation, with_values=has_values) + previous_columns + siblings


def _returned_columns(aggregation: Aggregation) -> list[str]:
    has_values = KINDS[aggregation.kind].returns_values or aggregation.kind == "histogram"
    return _input_columns(aggregation, with_values=has_values)


def _input_columns(aggregation: Aggregation, *, with_values: bool) -> list[str]:
    """Returns the columns that the group is computed from, and optionally those of the values."""
    group = Col(aggregation.group) if isinstance(aggregation.group, str) else aggregation.group
    inputs = (aggregation.of, aggregation.against, group) if with_values else (group,)
    return [name for expr in inputs if expr is not None for name in expr.names()]


def _source_key_columns(lineage: KeyLineage, source: Source) -> KeyBearingColumns:
    # One part of a composite key does not identify the entity.
    key_columns = {
        columns[0]: True for columns in lineage.table(source.table).erased if len(columns) == 1
    }
    return (
        _output_key_features(lineage, ((join.role, join.view) for join in joined_views(source)), [])
        | key_columns
    )


def view_key_features(lineage: KeyLineage, view: FeatureView) -> KeyBearingColumns:
    """Returns the features of a view that may contain the key."""
    columns, features = _source_key_columns(lineage, view.source), KeyBearingColumns()
    for name, feature in view.aggregations.items():
        aggregation = without_previous(feature)
        if (
            KINDS[aggregation.kind].returns_values
            and isinstance(aggregation.of, Col)
            and aggregation.of.name in columns
        ):
            features[name] = columns[aggregation.of.name]
        elif not columns.keys().isdisjoint(_returned_columns(aggregation)):
            features[name] = False
    return _add_derived_features(features, view.derived)


def _output_key_features(
    lineage: KeyLineage, roles: Iterable[tuple[str, FeatureView]], request_views: list[RequestView]
) -> KeyBearingColumns:
    refs = {
        f"{role}:{name}": is_number
        for role, view in roles
        for name, is_number in view_key_features(lineage, view).items()
        if name in view.features
    }
    for _ in request_views if refs else ():  # request views can read each other, in any order
        for view in request_views:
            features = _add_derived_features(refs, view.features)
            refs |= {
                f"{view.name}:{name}": features[name] for name in view.features if name in features
            }
    return {ref.replace(":", "__"): is_number for ref, is_number in refs.items()}


def _add_derived_features(
    features: KeyBearingColumns, derived_features: Mapping[str, Expr]
) -> KeyBearingColumns:
    """Returns ``features`` plus all features derived from them."""
    new_features = {
        name: is_number
        for name, expr in derived_features.items()
        if not features.keys().isdisjoint(feature_references(expr))
        and features.get(name) != (is_number := _returns_numeric_key(expr, features))
    }
    return (
        _add_derived_features(features | new_features, derived_features)
        if new_features
        else features
    )


def _returns_numeric_key(expr: Expr, features: KeyBearingColumns) -> bool:
    """Whether a number that an expression returns can be the key, as in ``last(id, k=3)[0]``."""
    if not isinstance(expr, Call):
        return any(features.get(name) for name in feature_references(expr))
    if expr.op in CAST_OPS:  # the keys of a map are strings, whatever it was grouped by
        inner = (node for node in walk(expr) if isinstance(node, Call) and node.op in _MAP_KEY_OPS)
        if any(name in features for node in inner for name in feature_references(node)):
            return True
    args = {"if": expr.args[1:], "get": expr.args[:1]}.get(expr.op, expr.args)
    return expr.op in _SELECTING_OPS and any(_returns_numeric_key(arg, features) for arg in args)
