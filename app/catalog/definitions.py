"""Extracts feature definitions from catalog resources and refreshes their nested definitions."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import cast

from tondo.app.catalog.resources import DEFINITIONS, Resource, resource_from_definition
from tondo.app.errors import Conflict
from tondo.features.definitions.derivations import map_inputs
from tondo.features.definitions.library import Library, dependencies
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import (
    Definition,
    FeatureService,
    FeatureView,
    RequestView,
    ServiceMember,
    ViewRole,
    joined_views,
    kind_of,
)


def sort_definitions(resources: Iterable[Resource]) -> list[Resource]:
    """Returns the feature definition resources in dependency order."""
    return sorted((r for r in resources if r.kind in DEFINITIONS), key=_dependency_order)


def _dependency_order(resource: Resource) -> tuple[bool, int, int]:
    """Returns a sort key by kind, placing sources after their inputs and the views they join."""
    rank_by_kind = {
        "Entity": 0,
        "Source": 1,
        "FeatureView": 2,
        "RequestView": 3,
        "FeatureService": 4,
    }
    definition, rank = resource.definition, rank_by_kind[resource.kind]
    source = definition.source if isinstance(definition, FeatureView) else definition
    return rank > 2, _nesting_depth(source) if isinstance(source, Source) else 0, rank


def _nesting_depth(source: Source) -> int:
    nested_sources = (*source.inputs.values(), *(join.view.source for join in joined_views(source)))
    return max((1 + _nesting_depth(each) for each in nested_sources), default=0)


def extract_definitions(resources: Iterable[Resource]) -> list[Definition]:
    """Extracts the feature definitions from ``resources``, in dependency order."""
    return [d for resource in sort_definitions(resources) if (d := resource.definition) is not None]


def build_library(resources: Iterable[Resource], replaced: Iterable[Resource] = ()) -> Library:
    """Builds a feature library from catalog resources.

    ``replaced`` supplies earlier versions of feature views. Raises DefinitionError if two
    definitions conflict.
    """
    return Library.from_definitions(extract_definitions(resources), extract_views(replaced))


def build_unchecked_library(resources: Iterable[Resource], replaced: Iterable[Resource]) -> Library:
    """Like ``build_library``, for resources whose services were resolved when they were applied."""
    library = Library()
    library.remember(*extract_views(replaced))
    library.add(*extract_definitions(resources))
    return library


def extract_views(resources: Iterable[Resource]) -> list[FeatureView]:
    """Extracts the feature views from ``resources``, preserving order."""
    definitions = (r.definition for r in resources if r.kind == "FeatureView")
    return [view for view in definitions if isinstance(view, FeatureView)]


def service_view_names(service: FeatureService) -> set[str]:
    """Returns the names of the views in a feature service."""
    names = set()
    for member in service.views:
        if isinstance(member, str):
            names.add(member.partition(":")[0].partition("@")[0])
        else:
            names.add(member.view.name if isinstance(member, ViewRole) else member.name)
    return names | {ref.partition(":")[0].partition("@")[0] for ref in service.key_references}


def referenced_view_names(view: RequestView) -> set[str]:
    """Returns the names of the other views that a request view reads."""
    inputs = (name for feature in view.features.values() for name in feature.names())
    refs = (ref[1:] for ref in inputs if ref.startswith("@") and ":" in ref)
    return {ref.partition(":")[0].partition("@")[0] for ref in refs}


def services_reading(library: Library, view: str) -> list[FeatureService]:
    """Returns the services that have a view, or read it through their request views."""
    names, services = [view], dict[str, FeatureService]()
    for name in names:  # request views are appended as they are found
        for each in library.mentioning(name):
            if isinstance(each, FeatureService) and name in service_view_names(each):
                services[each.name] = each
            elif (
                isinstance(each, RequestView)
                and each.name not in names
                and name in referenced_view_names(each)
            ):
                names.append(each.name)
    return [*services.values()]


def refresh_nested_definitions(
    changed: Sequence[Resource], others: Iterable[Resource]
) -> list[Resource]:
    """Returns ``changed`` and every resource that embeds them, with nested definitions refreshed.

    For example, a view embeds its entity and its source. ``others`` are the current resources.
    Raises Conflict if a nested definition no longer exists.
    """
    resources = [resource for resource in changed if resource.definition is None]
    if len(resources) == len(changed):
        return resources
    definitions_by_address: dict[str, Definition] = {}
    addresses = {resource.address for resource in changed}
    other_resources = (resource for resource in others if resource.address not in addresses)
    for resource in sort_definitions([*changed, *other_resources]):
        definition = resource.definition
        assert definition is not None
        if resource.address in addresses or any(
            definitions_by_address.get(_address(part)) != part for part in dependencies(definition)
        ):
            definition = _refresh_nested(definition, definitions_by_address)
            resources.append(replace(resource, spec=resource_from_definition(definition).spec))
        definitions_by_address[resource.address] = definition
    return resources


def _address(definition: Definition) -> str:
    return f"{type(definition).__name__}/{definition.name}"


def _refresh_nested(
    definition: Definition, definitions_by_address: Mapping[str, Definition]
) -> Definition:
    def refresh[Part: (Entity, Source, FeatureView, RequestView)](part: Part) -> Part:
        address = _address(part)
        latest_definition = definitions_by_address.get(address)
        if not isinstance(latest_definition, kind_of(part)):
            message = f"{definition.name} depends on {address}, which no longer exists"
            raise Conflict(message, f"Restore it first: tondo undo {address}")
        return cast("Part", latest_definition)

    def refresh_member(member: ServiceMember) -> ServiceMember:
        if isinstance(member, ViewRole):
            return replace(member, view=refresh(member.view))
        if isinstance(member, FeatureView):
            return refresh(member)
        return member if isinstance(member, str) else refresh(member)

    if isinstance(definition, Source):
        views = [replace(join, view=refresh(join.view)) for join in joined_views(definition)]
        return map_inputs(replace(definition, joins=views) if views else definition, refresh)
    if isinstance(definition, FeatureView):
        return replace(
            definition, entity=refresh(definition.entity), source=refresh(definition.source)
        )
    if isinstance(definition, FeatureService):
        return replace(definition, views=[refresh_member(member) for member in definition.views])
    return definition
