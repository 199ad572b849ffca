"""Indexes all current and past definitions, their projects and the views they read."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any, NamedTuple

from tondo.app.catalog.resources import DEFINITIONS, Resource, StoredResource
from tondo.app.catalog.row_origins import RowLineage
from tondo.app.catalog.run_status import family_from_run_id
from tondo.features.definitions.comparison import matches_fingerprint
from tondo.features.definitions.library import Library
from tondo.features.definitions.plan import ServicePlan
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
from tondo.features.language.derivation import feature_references
from tondo.features.online.view_ids import base_view_id
from tondo.features.values.dtypes import DType

KeyColumns = tuple[str, ...]
INVENTORY_KINDS = (*DEFINITIONS, "Chain", "Deployment", "ModelFamily", "Monitor", "Project")


@dataclass(frozen=True, slots=True)
class OwnedVersion[T]:
    """A current or past version of a definition or resource, with the project that owns it."""

    item: T
    project: str
    is_current: bool


class EntityId(NamedTuple):
    """An entity's name and project. Both are needed because a deleted name can be reused."""

    name: str
    project: str


@dataclass(frozen=True, slots=True)
class ViewUse:
    """A project's lookup of a feature view, with the ``columns`` used as entity keys."""

    view: FeatureView
    entity: EntityId
    columns: KeyColumns
    project: str
    is_current: bool


@dataclass(frozen=True, slots=True)
class BatchTable:
    """The project, column types and input tables of a batch prediction table."""

    project: str
    types: Mapping[str, DType]
    origins: Sequence[RowLineage]


class Inventory:
    """The version history of every definition, keyed by stored name. Current versions come last."""

    def __init__(
        self, current_resources: Sequence[StoredResource], former_resources: Iterable[Resource]
    ) -> None:
        self.entities = defaultdict[str, list[OwnedVersion[Entity]]](list)
        self.sources = defaultdict[str, list[OwnedVersion[Source]]](list)
        self.views = defaultdict[str, list[OwnedVersion[FeatureView]]](list)
        self.services = defaultdict[str, list[OwnedVersion[FeatureService]]](list)
        self.monitors = defaultdict[str, list[OwnedVersion[Resource]]](list)
        self.models = defaultdict[str, list[OwnedVersion[Resource]]](list)
        """Model families and chains, by the name under which their predictions are logged."""
        self.requests = defaultdict[str, list[OwnedVersion[RequestView]]](list)
        self.batches: dict[str, BatchTable] = {}
        self._families = defaultdict[str, set[str]](set)
        self._runs: dict[str, Resource] = {}
        self._uses_by_service: dict[str, list[ViewUse]] = {}
        resources = [(resource, False) for resource in former_resources]
        resources += [
            (s.resource, True) for s in sorted(current_resources, key=lambda s: s.updated_at)
        ]
        self._project_renames = _renamed_projects(resources)
        self.projects = {self._resolve_project(resource) for resource, _ in resources} - {""}
        """All projects, including deleted ones."""
        self.current_projects = {
            self._resolve_project(each.resource) for each in current_resources
        } - {""}
        for resource, is_current in resources:
            self._add_resource(
                resource, self._resolve_project(resource) or self.only_project or "", is_current
            )

    @property
    def only_project(self) -> str | None:
        """The name of the installation's only project, or None if it has several."""
        return None if len(self.projects) > 1 else next(iter(self.projects), "")

    def add_library(self, library: Library, project: str) -> None:
        """Adds a library's definitions. Those not yet applied are assigned to ``project``."""
        for definition in library.definitions():
            versions = self._definition_versions(definition)
            is_applied = bool(versions) and versions[-1].is_current
            if not (is_applied and versions[-1].item == definition):
                owner = versions[-1].project if is_applied else project
                versions.append(OwnedVersion(definition, owner, is_current=True))
        self._uses_by_service.clear()

    def add_definitions(self, definitions: Iterable[Definition], project: str) -> None:
        """Adds a project's unapplied definitions."""
        for definition in definitions:
            versions = self._definition_versions(definition)
            if not (versions and versions[-1].is_current and versions[-1].item == definition):
                versions.append(OwnedVersion(definition, project, is_current=True))
        self._uses_by_service.clear()

    def current_sources(self) -> list[Source]:
        """Returns the sources that are applied, or were added as unapplied definitions."""
        return [each.item for each in chain(*self.sources.values()) if each.is_current]

    def current_project_name(self, project: str) -> str:
        """Returns a project's current name, following renames."""
        return self._project_renames.get(project, project)

    def is_deleted(self, entity: EntityId) -> bool:
        """Checks whether an entity definition has been deleted."""
        versions = self.entities.get(entity.name, ())
        return not any(
            version.is_current and version.project == entity.project for version in versions
        )

    def view_use(self, view: OwnedVersion[FeatureView]) -> ViewUse:
        """Returns the ``ViewUse`` for a view reading its own source."""
        keys = view.item.event_key_columns
        return ViewUse(view.item, self._view_entity(view), keys, view.project, view.is_current)

    def join_uses(self, source: OwnedVersion[Source]) -> list[ViewUse]:
        """Returns a ``ViewUse`` for each view joined to a source."""
        return [
            self._build_view_use(join.view, join.key_columns, source)
            for join in joined_views(source.item)
        ]

    def service_uses(self, name: str) -> list[ViewUse]:
        """Returns the views that any version of a service reads."""
        if name not in self._uses_by_service:
            uses = {}  # a service's versions share most of their views
            for service in self.services.get(name, ()):
                roles = {each.role for each in service.item.views if isinstance(each, ViewRole)}
                for member in service.item.views:
                    for view, columns in self._member_views(member, roles):
                        key = id(view), columns, service.project, service.is_current
                        if key not in uses:
                            uses[key] = self._build_view_use(view, columns, service)
            self._uses_by_service[name] = [*uses.values()]
        return [*self._uses_by_service[name]]

    def model_uses(self, *names: str) -> list[ViewUse]:
        """Returns the views that any version of these model families or chains reads."""
        readers = dict.fromkeys(
            (service, model.project, model.is_current)
            for name in names
            for model in self.models.get(name, ())
            for service in self._model_services(model.item)
        )
        return [
            replace(use, project=project, is_current=use.is_current and is_current)
            for service, project, is_current in readers
            for use in self.service_uses(service)
        ]

    def plan_uses(self, plan: ServicePlan) -> list[ViewUse]:
        """Returns the views a compiled plan reads, each attributed to the view's project."""
        return [
            replace(
                self.view_use(self._resolve_owner(view_plan.view)), columns=view_plan.key_columns
            )
            for view_plan in plan.views
        ]

    def model_projects(self, name: str) -> frozenset[str]:
        """Returns every project that has ever owned a model family or chain with this name."""
        return frozenset(version.project for version in self.models.get(name, ()))

    def plan_projects(self, plan: ServicePlan) -> frozenset[str]:
        """Returns the projects that own a plan's service, falling back to its views' owners."""
        if services := self.services.get(plan.name):
            return frozenset({services[-1].project})
        views = (view_plan.view for view_plan in plan.views if self.views.get(view_plan.view.name))
        return frozenset(self._resolve_owner(view).project for view in views)

    def run_family_and_projects(self, run_id: str) -> tuple[str, frozenset[str]]:
        """Returns a training run's model family and the projects that may own the run."""
        run = self._runs.get(run_id)
        family = family_from_run_id(run_id) if run is None else str(run.spec["model"])
        project = "" if run is None else self._resolve_project(run)
        return family, frozenset({project}) if project else self.model_projects(family)

    def view_versions(self, view_id: str) -> list[OwnedVersion[FeatureView]]:
        """Returns the versions matching ``name@fingerprint``, or all versions if none match."""
        name, _, fingerprint = base_view_id(view_id).partition("@")
        versions = self.views.get(name, [])
        return [
            version for version in versions if matches_fingerprint(version.item, fingerprint)
        ] or versions

    def _resolve_project(self, resource: Resource) -> str:
        return self.current_project_name(
            resource.name if resource.kind == "Project" else resource.project
        )

    def _add_resource(self, resource: Resource, project: str, is_current: bool) -> None:
        spec, owned_version = resource.spec, OwnedVersion(resource, project, is_current)
        if (definition := resource.definition) is not None:
            self._definition_versions(definition).append(
                OwnedVersion(definition, project, is_current)
            )
        elif resource.kind in ("Chain", "ModelFamily"):
            self.models[spec.get("model") or resource.name].append(owned_version)
        elif resource.kind == "Deployment":
            self._families[spec.get("model") or spec["family"]].add(spec["family"])
        elif resource.kind == "Monitor":
            self.monitors[resource.name].append(owned_version)
        elif resource.kind == "Run":
            self._runs[resource.name] = resource

    def _definition_versions(self, definition: Definition) -> list[OwnedVersion[Any]]:
        versions_by_type: dict[type, dict[str, Any]] = {
            Entity: self.entities,
            Source: self.sources,
            FeatureView: self.views,
            RequestView: self.requests,
            FeatureService: self.services,
        }
        versions: list[OwnedVersion[Any]] = versions_by_type[kind_of(definition)][definition.name]
        return versions

    def _view_entity(self, view: OwnedVersion[FeatureView]) -> EntityId:
        name = view.item.entity.name
        owners = [version.project for version in self.entities.get(name, ())]
        is_same_project = not owners or (not view.is_current and view.project in owners)
        return EntityId(name, view.project if is_same_project else owners[-1])

    def _resolve_owner(
        self, view: FeatureView, reader: str | None = None
    ) -> OwnedVersion[FeatureView]:
        """Finds the project that defined a view, preferring ``reader`` if several did."""
        versions = self.views.get(view.name, [])
        # Fingerprints are kept, and so are far quicker to compare.
        similar = (each for each in versions if each.item.fingerprint == view.fingerprint)
        matches = [version for version in similar if version.item == view] or versions
        if not matches:
            return OwnedVersion(view, self.only_project or "", is_current=True)
        reader_versions = [version for version in matches if version.project == reader]
        return replace((reader_versions or matches)[-1], item=view)

    def _build_view_use(
        self, view: FeatureView, columns: KeyColumns, reader: OwnedVersion[Any]
    ) -> ViewUse:
        former_reader = None if reader.is_current else reader.project
        entity = self._view_entity(self._resolve_owner(view, former_reader))
        return ViewUse(view, entity, columns, reader.project, reader.is_current)

    def _member_views(
        self, member: ServiceMember, seen: set[str]
    ) -> Iterator[tuple[FeatureView, KeyColumns]]:
        """Yields the views a service member reads and their key columns, skipping ``seen``."""
        if isinstance(member, ViewRole):
            yield member.view, member.key_columns
            for read in member.key_references:
                yield from self._member_views(read, seen)
        elif isinstance(member, FeatureView):
            yield member, member.entity.keys
        elif isinstance(member, RequestView):
            reads = (read for expr in member.features.values() for read in feature_references(expr))
            for read in (read for read in reads if ":" in read):
                yield from self._member_views(read, seen)
        elif (address := member.partition(":")[0]) not in seen:
            name, is_pinned, _ = address.partition("@")
            views = self.view_versions(address) if is_pinned else self.views.get(name, [])[-1:]
            yield from ((version.item, version.item.entity.keys) for version in views)
            for request in self.requests.get(name, ()):
                yield from self._member_views(request.item, seen | {address})

    def _model_services(self, model: Resource) -> set[str]:
        if model.kind == "ModelFamily":
            return {model.spec["service"]}
        parts = (part["model"] for part in model.spec["parts"])
        families = {family for part in parts for family in self._families.get(part, ())}
        versions = (version.item for family in families for version in self.models.get(family, ()))
        return {version.spec["service"] for version in versions if version.kind == "ModelFamily"}


def _renamed_projects(resources: Sequence[tuple[Resource, bool]]) -> dict[str, str]:
    """Maps the former name of each renamed project to its current name."""
    projects = [
        resource for resource, _ in resources if resource.kind == "Project" and resource.origin
    ]
    latest_names = {project.origin: project.name for project in projects}
    active_projects = {
        resource.project
        for resource, is_current in resources
        if is_current and resource.kind in DEFINITIONS
    }
    return {
        resource.name: latest_names[resource.origin]
        for resource in projects
        if resource.name not in active_projects
    }
