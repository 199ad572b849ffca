"""Extracts lineage edges from resources, covering source columns through deployments.

Nodes are named ``kind/name``: ``column/landings.arr_delay``, ``feature/carrier_delay:trend``,
``service/…``, ``model/…``, ``deployment/…``. ``feature/carrier_delay:*`` is a whole view, and
``events/carrier_delay`` represents the view's key, timestamp and id columns.
``derivation/baskets:*`` is the code of a derived source.
"""

from __future__ import annotations

from collections.abc import Iterator

from tondo.app.catalog.resources import Resource
from tondo.features.definitions.join_checks import joined_column
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import (
    FeatureService,
    FeatureView,
    RequestView,
    ServiceMember,
    ViewRole,
    joined_views,
)
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import aggregations_in

LineageEdge = tuple[str, str]
"""A lineage edge: (reader, input)."""


def lineage_edges(resource: Resource) -> list[LineageEdge]:
    """Returns the lineage edges from a resource, or from its features, to their direct inputs."""
    definition = resource.definition
    if isinstance(definition, FeatureView | RequestView):
        return list(dict.fromkeys(_view_edges(definition)))
    if isinstance(definition, FeatureService):
        members = (*definition.views, *definition.key_references)
        return [(f"service/{definition.name}", _member_node(member)) for member in members]
    if resource.kind == "ModelFamily":
        sources = resource.spec.get("label_sources", {})
        columns = (f"column/{source}.{name}" for source in sources for name in sources[source])
        inputs = (f"service/{resource.spec['service']}", *columns)
        return [(f"model/{resource.name}", node) for node in inputs]
    if resource.kind == "Deployment":
        return [(f"deployment/{resource.name}", f"model/{resource.spec['family']}")]
    return []


def derivation_edges(source: Source) -> list[LineageEdge]:
    """Links each column of a derived source to every input column, since its code may read any."""
    node = f"derivation/{source.name}:*"
    return [
        *((column, node) for column in _column_nodes(source)),
        *((node, column) for each in source.inputs.values() for column in _column_nodes(each)),
    ]


def _column_nodes(source: Source) -> list[str]:
    return [f"column/{source.name}.{name}" for name in source.schema or source.named_columns]


def _view_edges(view: FeatureView | RequestView) -> Iterator[LineageEdge]:
    events_node, source, joined_features = f"events/{view.name}", "request", dict[str, str]()
    if isinstance(view, FeatureView):
        source = view.source.name
        yield from ((events_node, f"column/{source}.{column}") for column in view.columns_read({}))
        for join in joined_views(view.source):
            names = join.view.features
            joined_features |= {
                joined_column(join.role, name): f"{join.view.name}:{name}" for name in names
            }
    for name, feature in view.features.items():
        feature_node = f"feature/{view.name}:{name}"
        yield f"feature/{view.name}:*", feature_node
        for aggregation in aggregations_in(feature):
            yield feature_node, events_node
            for column in aggregation.columns():
                source_column = f"column/{source}.{column}"
                yield (
                    feature_node,
                    f"feature/{joined_features[column]}"
                    if column in joined_features
                    else source_column,
                )
        for input_name in () if isinstance(feature, Aggregation) else feature.names():
            if input_name.startswith("@"):
                yield (
                    feature_node,
                    _feature_node(
                        input_name[1:] if ":" in input_name else f"{view.name}:{input_name[1:]}"
                    ),
                )
            else:
                yield feature_node, f"column/{source}.{input_name}"


def _member_node(member: ServiceMember) -> str:
    if isinstance(member, str):
        return _feature_node(member)
    return _feature_node(member.view.name if isinstance(member, ViewRole) else member.name)


def _feature_node(address: str) -> str:
    """Converts ``view``, ``view:feature`` or ``view@fingerprint:feature`` to a node name."""
    view, _, feature = address.partition(":")
    return f"feature/{view.partition('@')[0]}:{feature or '*'}"
