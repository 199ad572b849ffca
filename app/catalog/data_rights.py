"""Decides whose data an identity may read, by following resources to the data behind them.

A role in a resource's project is not enough, because the resource may read another project's data.
The answer is computed from the current catalog, so it changes when a project stops sharing.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from copy import copy
from dataclasses import replace
from functools import cached_property

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.chains import prediction_log_projects
from tondo.app.catalog.dependents import direct_dependencies
from tondo.app.catalog.ownership import projects_by_subject
from tondo.app.catalog.reads import input_tables, is_under_any_root
from tondo.app.catalog.resources import DEFINITIONS, Resource
from tondo.app.catalog.served_models import served_models
from tondo.app.catalog.store import Catalog
from tondo.app.catalog.visibility import Visibility
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import DEAD_LETTERS_SUFFIX, Source
from tondo.features.definitions.views import FeatureView, RequestView, joined_views, kind_of
from tondo.features.values.naming import declared_table
from tondo.serving.prediction_logs.buffer import base_table_name, table_name

READ_KINDS = (
    *DEFINITIONS,
    "Chain",
    "Deployment",
    "Experiment",
    "ModelFamily",
    "Monitor",
    "Project",
)
"""The kinds of resources that rights depend on."""
_FORMER_KINDS = ("FeatureView", "RequestView", "Source")
"""Their data outlives them, and stays with their last project."""


def project_identity(project: str) -> Identity:
    """Returns the identity of something that acts for a project, such as a schedule.

    Only operators can apply a resource that has no project, so that one acts as an operator.
    """
    roles = {project: Role.OWNER} if project else {ALL_PROJECTS: Role.OPERATOR}
    return Identity(f"project {project}", roles, project)


class DataRights:
    """The data that ``identity`` may read: that of its projects, and what others share.

    ``former`` has deleted and replaced resources, oldest first.
    """

    def __init__(
        self,
        identity: Identity,
        resources: Collection[Resource],
        former: Collection[Resource] = (),
    ) -> None:
        self._identity = identity
        self._resources, self._former = resources, former
        self._tables: Callable[[], Collection[str]] = tuple
        self._outside: Collection[str] = ()
        self._visibility = Visibility(None, resources)
        self._by_address = _index_by_address(resources, former)
        self._sources_by_table = _index_by_table(resources, former)

    @classmethod
    def load(
        cls,
        catalog: Catalog,
        identity: Identity,
        tables: Callable[[], Collection[str]] = tuple,
        outside: Collection[str] = (),
    ) -> DataRights:
        """Reads an identity's rights from the catalog.

        ``tables`` lists the lake's tables, and ``outside`` has the external locations that everyone
        may read. They matter only for the views of a plan whose sources were never applied.
        """
        if identity.may(Role.VIEWER, ALL_PROJECTS):
            return cls(identity, ())
        rights = copy(catalog.reuse(READ_KINDS, _index_resources))
        rights._identity, rights._tables, rights._outside = identity, tables, outside
        return rights

    @property
    def is_unlimited(self) -> bool:
        """Whether the identity may read the data of all projects."""
        return self._identity.may(Role.VIEWER, ALL_PROJECTS)

    def of_project(self, project: str) -> DataRights:
        """Returns a project's rights to the same resources, without indexing them again."""
        rights = copy(self)
        rights._identity = project_identity(project)
        return rights

    def find(self, address: str) -> Resource | None:
        """Returns a resource, or the last one that had this address."""
        return self._by_address.get(address)

    def owns(self, address: str) -> bool:
        """Whether a resource is in one of the identity's projects, or unknown."""
        resource = self._by_address.get(address)
        return resource is None or self._is_member(resource.project)

    def can_refer_to(self, address: str) -> bool:
        """Whether a resource is in one of the identity's projects, shared, or unknown."""
        resource = self._by_address.get(address)
        return resource is None or self._is_visible(resource)

    def can_read(self, address: str) -> bool:
        """Whether the identity may read a resource and all the data behind it."""
        return self._can_read(address, frozenset(), set())

    def can_derive(self, source: str) -> bool:
        """Whether the identity may read a source and the inputs that its rows are computed from."""
        resource = self._by_address.get(f"Source/{source}")
        addresses = (resource.address, *direct_dependencies(resource)) if resource else ()
        return all(map(self.can_read, addresses))

    def can_read_table(self, table: str, sharers: Collection[str] = ()) -> bool:
        """Whether a table is readable through one of its sources, or belongs to no project."""
        if sources := self._sources_of(table):
            if table.endswith(DEAD_LETTERS_SUFFIX):  # sharing a source does not share those
                return any(self._is_member(each.project) for each in sources)
            return any(each.project in sharers or self._is_visible(each) for each in sources)
        project = self._project_by_log.get(base_table_name(table))
        return project is None or self._is_member(project)

    def can_read_plan(self, plan: ServicePlan) -> bool:
        """Whether the identity may read every view of a plan.

        A plan may come from a draft or an imported file, so its names alone prove nothing.
        """
        if self.is_unlimited:
            return True
        requests = (each.view for each in plan.requests if self._was_applied(each.view))
        users = [f"RequestView/{view.name}" for view in requests]
        users.append(f"FeatureService/{plan.name}")
        shared_through_users = {
            address
            for user in filter(None, map(self._by_address.get, users))
            if self._is_shared(user) and self.can_read(user.address)
            for address in direct_dependencies(user)
        }
        return all(self._can_read_view(each.view, shared_through_users) for each in plan.views)

    def _can_read(self, address: str, sharers: frozenset[str], seen: set[object]) -> bool:
        """``sharers`` have shared something that reads this resource, and so its values."""
        resource = self._by_address.get(address)
        if resource is None or (address, sharers) in seen:
            return True
        seen.add((address, sharers))
        if self._is_shared(resource):
            if resource.kind in DEFINITIONS:  # a shared model does not share its features
                sharers |= {resource.project}
        elif resource.project not in sharers and not self._is_member(resource.project):
            return False
        return all(self.can_read_table(table, sharers) for table in _tables_read(resource)) and all(
            self._can_read(each, sharers, seen) for each in self._inputs(resource)
        )

    def _inputs(self, resource: Resource) -> Iterator[str]:
        """Yields the resources whose values a resource returns."""
        if isinstance(source := resource.definition, Source):
            # A derived table has rows of its own. Its inputs are checked when it is derived.
            yield from (f"FeatureView/{join.view.name}" for join in joined_views(source))
        elif resource.kind == "Experiment":
            if deployment := served_models(self._resources).get(resource.spec["model"]):
                yield deployment.address
        elif resource.kind == "Monitor":
            yield f"ModelFamily/{resource.spec['family']}"
        else:
            yield from (a for a in direct_dependencies(resource) if not a.startswith("Entity/"))

    def _can_read_view(self, view: FeatureView, shared_addresses: Collection[str] = ()) -> bool:
        address = f"FeatureView/{view.name}"
        if self._was_applied(view) and (address in shared_addresses or self.can_read(address)):
            return True
        views = (join.view for join in joined_views(view.source))
        return self._can_read_rows(view.source) and all(map(self._can_read_view, views))

    def _was_applied(self, view: FeatureView | RequestView) -> bool:
        """Whether a view is a version of the one that has its name, and from the same project."""
        if (latest := self._by_address.get(f"{type(view).__name__}/{view.name}")) is None:
            return False
        versions = (
            each.definition
            for each in (latest, *self._former)
            if (each.address, each.project) == (latest.address, latest.project)
        )
        return any(_is_version(view, each) for each in versions)

    def _can_read_rows(self, source: Source) -> bool:
        if source.at is not None and not is_under_any_root(str(source.at), self._outside):
            return any(
                self._is_visible(each) and _location(definition) == _location(source)
                for each in self._by_address.values()
                if each.kind == "Source" and isinstance(definition := each.definition, Source)
            )
        if not source.has_lake_table:
            return True
        if self._sources_of(source.table):
            return self.can_read_table(source.table)
        return source.table not in self._tables()

    def _sources_of(self, table: str) -> list[Resource]:
        """Returns the applied sources of a table, or else the last one that it had."""
        table = declared_table(table)
        by_table = self._sources_by_table
        return by_table.get(table) or by_table.get(table.removesuffix(DEAD_LETTERS_SUFFIX), [])

    def _is_member(self, project: str) -> bool:
        return self._identity.may(Role.VIEWER, project)

    def _is_visible(self, resource: Resource) -> bool:
        return self._is_member(resource.project) or self._is_shared(resource)

    def _is_shared(self, resource: Resource) -> bool:
        return self._visibility.is_shared(resource.project, resource.name)

    @cached_property
    def _project_by_log(self) -> Mapping[str, str]:
        projects = prediction_log_projects(self._resources)
        return {table_name(name): project for name, project in projects.items()}


def readable_subjects(resources: Collection[Resource]) -> dict[str, str]:
    """Like ``projects_by_subject``, without the services whose own project may not read them.

    Replicas let a project's keys call only what this assigns to that project.
    """
    projects = projects_by_subject(resources)
    rights = DataRights(project_identity(""), resources)
    for service in (each for each in resources if each.kind == "FeatureService"):
        if service.project and not rights.of_project(service.project).can_read(service.address):
            projects.pop(f"features/{service.name}", None)
    return projects


def _index_resources(catalog: Catalog) -> DataRights:
    former = [each for kind in _FORMER_KINDS for each in catalog.replaced(kind)]
    return DataRights(Identity("", {}), catalog.resources(*READ_KINDS), former)


def _index_by_table(
    resources: Iterable[Resource], former: Iterable[Resource]
) -> Mapping[str, list[Resource]]:
    applied = defaultdict[str, list[Resource]](list)
    for source in (each for each in resources if each.kind == "Source"):
        applied[source.spec["definition"]["table"]].append(source)
    return {r.spec["definition"]["table"]: [r] for r in former if r.kind == "Source"} | applied


def _index_by_address(
    resources: Collection[Resource], former: Iterable[Resource]
) -> Mapping[str, Resource]:
    # Both kinds of views have one namespace, so a current view hides a deleted one of either.
    views = {r.name for r in resources if r.kind in ("FeatureView", "RequestView")}
    former = (r for r in former if r.kind == "Source" or r.name not in views)
    return {each.address: each for each in (*former, *resources)}


def _tables_read(resource: Resource) -> Collection[str]:
    """Returns the tables that a resource reads directly. A view's source need not be applied."""
    if resource.kind == "Experiment":
        return input_tables(resource)
    view = resource.definition if resource.kind == "FeatureView" else None
    return (
        [view.source.table] if isinstance(view, FeatureView) and view.source.has_lake_table else []
    )


def _is_version(view: FeatureView | RequestView, applied: object) -> bool:
    if isinstance(view, FeatureView) and isinstance(applied, FeatureView):
        if _location(view.source) != _location(applied.source):
            return False
        if applied.source.is_open:  # its fingerprint depends on the table's column types
            applied = replace(applied, source=view.source)
    if not isinstance(applied, FeatureView | RequestView):
        return False
    return kind_of(applied) is kind_of(view) and applied.fingerprint == view.fingerprint


def _location(source: Source) -> tuple[str, str]:
    """Returns where a source's rows are: its lake table and its external table, if it has them."""
    table = declared_table(source.table) if source.has_lake_table else ""
    return table, "" if source.at is None else str(source.at)
