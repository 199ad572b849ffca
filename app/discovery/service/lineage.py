"""Lineage as pairs of reader and input, from a source's column to a deployment.

Names have the form ``kind/name``: ``column/landings.arr_delay``, ``feature/carrier_delay:trend``,
``service/…``, ``model/…``, ``deployment/…``. ``feature/carrier_delay:*`` is a whole view, and
``events/carrier_delay`` the columns that all its features need: keys, times, ids.
"""

from __future__ import annotations

from collections.abc import Iterator

from tondo.app.catalog.resources import Resource
from tondo.features.definitions.joined import joined_column
from tondo.features.definitions.views import (
    FeatureService,
    FeatureView,
    RequestView,
    ServiceMember,
    ViewRole,
)
from tondo.features.language.aggregations import Aggregation

LineageEdge = tuple[str, str]
"""A lineage edge: (reader, input)."""


def reads_of(resource: Resource) -> list[LineageEdge]:
    """The direct inputs of a resource, or of each of its features."""
    definition = resource.definition
    if isinstance(definition, FeatureView | RequestView):
        return list(_view_edges(definition))
    if isinstance(definition, FeatureService):
        return [(f"service/{definition.name}", _member(each)) for each in definition.views]
    if resource.kind == "ModelFamily":
        return [(f"model/{resource.name}", f"service/{resource.spec['service']}")]
    if resource.kind == "Deployment":
        return [(f"deployment/{resource.name}", f"model/{resource.spec['family']}")]
    return []


def _view_edges(view: FeatureView | RequestView) -> Iterator[LineageEdge]:
    events, source, joined = f"events/{view.name}", "request", dict[str, str]()
    if isinstance(view, FeatureView):
        source = view.source.name
        yield from ((events, f"column/{source}.{column}") for column in view.columns_read({}))
        for join in view.source.joined_views:
            names = join.view.features
            joined |= {joined_column(join.role, name): f"{join.view.name}:{name}" for name in names}
    for name, feature in view.features.items():
        reader = f"feature/{view.name}:{name}"
        yield f"feature/{view.name}:*", reader
        if isinstance(feature, Aggregation):
            yield reader, events
            for column in feature.columns():
                source_column = f"column/{source}.{column}"
                yield reader, f"feature/{joined[column]}" if column in joined else source_column
            continue
        for read in feature.names():
            if read.startswith("@"):
                yield reader, _feature_node(read[1:] if ":" in read else f"{view.name}:{read[1:]}")
            else:
                yield reader, f"column/{source}.{read}"


def _member(member: ServiceMember) -> str:
    if isinstance(member, str):
        return _feature_node(member)
    return _feature_node(member.view.name if isinstance(member, ViewRole) else member.name)


def _feature_node(address: str) -> str:
    """The lineage name of ``view``, ``view:feature`` or ``view@fingerprint:feature``."""
    view, _, feature = address.partition(":")
    return f"feature/{view.partition('@')[0]}:{feature or '*'}"
