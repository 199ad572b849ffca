"""Feature definitions among the catalog's resources: as a library, and with their current parts."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import TypeVar

from tondo.app.catalog.resources import DEFINITIONS, Resource, of_definition
from tondo.app.errors import Conflict
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import (
    Definition,
    FeatureService,
    FeatureView,
    RequestView,
    ServiceMember,
    ViewRole,
)

Part = TypeVar("Part", Entity, Source, FeatureView, RequestView)


def in_order(resources: Iterable[Resource]) -> list[Resource]:
    """The resources that are feature definitions, dependencies first."""
    return sorted((r for r in resources if r.kind in DEFINITIONS), key=_place)


def _place(resource: Resource) -> tuple[bool, int]:
    """Joined sources and what reads them come after the views that they are joined with."""
    order = {"Entity": 0, "Source": 1, "FeatureView": 2, "RequestView": 3, "FeatureService": 4}
    definition, place = resource.definition, order[resource.kind]
    source = definition.source if isinstance(definition, FeatureView) else definition
    return place > 2 or (isinstance(source, Source) and bool(source.joins)), place


def definitions_in(resources: Iterable[Resource]) -> list[Definition]:
    """The feature definitions among resources, dependencies first."""
    return [d for resource in in_order(resources) if (d := resource.definition) is not None]


def library_of(resources: Iterable[Resource], replaced: Iterable[Resource] = ()) -> Library:
    """The library of all definitions among resources; raises DefinitionError if two conflict.

    From ``replaced`` it takes the earlier meanings of views.
    """
    return Library.from_definitions(definitions_in(resources), views_in(replaced))


def views_in(resources: Iterable[Resource]) -> list[FeatureView]:
    """The feature views among resources, in their order."""
    definitions = (r.definition for r in resources if r.kind == "FeatureView")
    return [view for view in definitions if isinstance(view, FeatureView)]


def members_of(service: FeatureService) -> set[str]:
    """The names of the views that a service reads."""
    names = set()
    for member in service.views:
        if isinstance(member, str):
            names.add(member.partition(":")[0].partition("@")[0])
        else:
            names.add(member.view.name if isinstance(member, ViewRole) else member.name)
    return names


def with_current_parts(changed: Resource, others: Iterable[Resource]) -> list[Resource]:
    """A changed definition with the current forms of its parts, and all that contain it.

    A view, for example, contains its entity and its source. ``others`` are the resources as they
    are. Raises Conflict if a part does not exist any more.
    """
    if changed.definition is None:
        return [changed]
    current: dict[str, Definition] = {}
    resources = []
    rest = (resource for resource in others if resource.address != changed.address)
    for resource in in_order([changed, *rest]):
        definition = resource.definition
        assert definition is not None
        updated = current[resource.address] = _with_parts(definition, current)
        if resource is changed or updated != definition:
            resources.append(replace(resource, spec=of_definition(updated).spec))
    return resources


def _with_parts(definition: Definition, current: Mapping[str, Definition]) -> Definition:
    def now(part: Part) -> Part:
        address = f"{type(part).__name__}/{part.name}"
        present = current.get(address)
        if not isinstance(present, type(part)):
            what = f"{definition.name} needs {address}, which does not exist any more"
            raise Conflict(what, f"Bring it back first: tondo undo {address}")
        return present

    def member_now(member: ServiceMember) -> ServiceMember:
        if isinstance(member, ViewRole):
            return replace(member, view=now(member.view))
        if isinstance(member, FeatureView):
            return now(member)
        return member if isinstance(member, str) else now(member)

    if isinstance(definition, Source) and definition.joins:
        views = [replace(one, view=now(one.view)) for one in definition.joined_views]
        return replace(definition, joins=views)
    if isinstance(definition, FeatureView):
        return replace(definition, entity=now(definition.entity), source=now(definition.source))
    if isinstance(definition, FeatureService):
        return replace(definition, views=[member_now(member) for member in definition.views])
    return definition
