"""Determines which roles a change requires in every project that it affects.

All projects share one namespace. Without these checks, a project could use its own definitions to
read another project's data or act on its models.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property

from tondo.app.access.roles import ALL_PROJECTS, Role
from tondo.app.catalog.chains import prediction_log_projects
from tondo.app.catalog.dependents import direct_dependencies, referenced_resource
from tondo.app.catalog.derivations import derived_sources
from tondo.app.catalog.reads import input_tables
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.selecting import is_glob_pattern
from tondo.app.catalog.specs import DeploymentSpec, ExperimentSpec
from tondo.app.catalog.visibility import Visibility
from tondo.app.operations.project_lookup import resource_project
from tondo.features.definitions.sources import DEAD_LETTERS_SUFFIX, Source
from tondo.features.values.naming import declared_table
from tondo.serving.prediction_logs.buffer import LOG_PREFIX, base_table_name, table_name

RequiredRole = tuple[Role, str]
"""A (role, project) pair that a change requires."""
_AUTOMATION_KINDS = frozenset({"Rule", "Schedule"})
_OWNER_ONLY_KINDS = frozenset(
    {"Adapter", "Chain", "Deployment", "Experiment", "Project", *_AUTOMATION_KINDS}
)
"""The kinds that only owners can change, because they affect production directly."""


@dataclass(frozen=True)
class ChangePermissions:
    """Computes the roles that a change requires across projects.

    Attributes:
        resources: The resources before and after the change.
        families: The model families that have registered versions.
        applied: Every resource ever applied, oldest first. Used to determine table ownership.
    """

    resources: Collection[Resource]
    families: Collection[str] = field(default=())
    tables: Collection[str] = field(default=())
    applied: Collection[Resource] = field(default=())

    def needs(self, resource: Resource) -> Iterator[RequiredRole]:
        """Yields the (role, project) pairs required to change a resource, its own project first."""
        is_global = resource.kind in ("LanguageModel", "Quota")
        yield (
            required_role_for_kind(resource.kind),
            ALL_PROJECTS if is_global else resource_project(resource, {}),
        )
        yield from self.reading(direct_dependencies(resource))
        for table in input_tables(resource):
            yield from self.reading_table(table)
            if resource.kind == "Source":  # a source can also write to the table
                yield from ((Role.DEVELOPER, project) for project in self._table_projects(table))
        if resource.kind in _AUTOMATION_KINDS:
            yield from self._target_roles(resource)
            yield from self._upstream_roles(resource)
        elif resource.kind == "Monitor":
            yield from self._monitor_roles(resource)
        elif resource.kind == "Deployment":
            yield from self._deployment_roles(DeploymentSpec.model_validate(resource.spec))
        elif resource.kind == "Adapter":  # its answers can reveal the rows that it has learned
            family = f"ModelFamily/{resource.spec['family']}"
            yield Role.OWNER, self._project_by_address.get(family, ALL_PROJECTS)
        elif resource.kind == "Chain":
            for part in resource.spec["parts"]:
                yield from (
                    (Role.VIEWER, project) for project in self._model_projects[part["model"]]
                )
        elif resource.kind == "Experiment":
            model = ExperimentSpec.model_validate(resource.spec).model
            yield from (
                (Role.OWNER, project) for project in self._model_projects[model] or {ALL_PROJECTS}
            )
            yield from ((Role.OWNER, project) for project in self._layer_projects(resource))
        elif resource.kind == "Source":
            yield from ((Role.DEVELOPER, project) for project in self._storage_projects(resource))

    def reading(self, addresses: Iterable[str]) -> Iterator[RequiredRole]:
        """Yields the roles required to read resources. Shared resources require none."""
        for address in addresses:
            project = self._project_by_address.get(address)
            if project is not None and not self._sharing_rules.is_shared(
                project, address.partition("/")[2]
            ):
                yield Role.VIEWER, project

    def reading_table(self, table: str) -> Iterator[RequiredRole]:
        """Yields the roles required to read the rows of a lake table."""
        yield from ((Role.VIEWER, project) for project in self._table_projects(table))

    def _table_projects(self, table: str) -> set[str]:
        """Returns the projects that own the data in a table.

        Returns ``ALL_PROJECTS`` if the table has no owner, or if its name could later be assigned
        to any project's table.
        """
        if table.startswith(LOG_PREFIX):
            names = (table, base_table_name(table))
            log_table_projects = {
                project
                for family, project in self._log_projects.items()
                if table_name(family) in names
            }
            return log_table_projects or {ALL_PROJECTS}
        source_table = declared_table(table).removesuffix(DEAD_LETTERS_SUFFIX)
        storage_key = f"table {source_table}"
        projects = set(self._projects_by_storage[storage_key])
        if source_table in self.tables:
            projects.add(self._last_owner_by_storage.get(storage_key, ALL_PROJECTS))
        return projects or {ALL_PROJECTS}

    def _target_roles(self, resource: Resource) -> Iterator[RequiredRole]:
        """Yields the role required for a rule's or schedule's target.

        Patterns match only within the project. An unused name requires the role everywhere, since
        any project could claim it later.
        """
        target = referenced_resource(resource)
        if target and not is_glob_pattern(target[1]) and not resource.spec.get("predict"):
            yield Role.OWNER, self._project_by_address.get("/".join(target), ALL_PROJECTS)

    def _upstream_roles(self, resource: Resource) -> Iterator[RequiredRole]:
        """Yields the roles to derive the inputs of a schedule's source, as its runs do."""
        name = resource.spec.get("source")
        for source in (each.definition for each in self.resources if each.name == name):
            for each in derived_sources([source]) if isinstance(source, Source) else ():
                yield (
                    Role.DEVELOPER,
                    self._project_by_address.get(f"Source/{each.name}", ALL_PROJECTS),
                )

    def _monitor_roles(self, resource: Resource) -> Iterator[RequiredRole]:
        """Yields the owner role if a monitor targets another project's model.

        Ownership is required because the monitor could trigger a rule that retrains the model.
        """
        project = self._project_by_address.get(
            f"ModelFamily/{resource.spec['family']}", resource.project
        )
        if project != resource.project:
            yield Role.OWNER, project

    def _deployment_roles(self, spec: DeploymentSpec) -> Iterator[RequiredRole]:
        yield from ((Role.OWNER, project) for project in self._model_projects[spec.served_name])
        yield from ((Role.VIEWER, project) for project in self._model_projects[spec.fallback.model])
        if (
            spec.family in self.families
            and f"ModelFamily/{spec.family}" not in self._project_by_address
        ):
            yield Role.VIEWER, ALL_PROJECTS

    def _storage_projects(self, resource: Resource) -> set[str]:
        """Returns the projects whose sources share a table or stream with ``resource``."""
        return {
            project
            for storage_key in _storage_keys(resource)
            for project in self._projects_by_storage[storage_key]
        }

    def _layer_projects(self, experiment: Resource) -> set[str]:
        """Returns the projects whose experiments compete for traffic in the same layer."""
        return self._projects_by_layer[experiment.spec.get("layer") or experiment.name]

    @cached_property
    def _projects_by_layer(self) -> defaultdict[str, set[str]]:
        projects = defaultdict[str, set[str]](set)
        for resource in self.resources:
            if resource.kind == "Experiment":
                projects[resource.spec.get("layer") or resource.name].add(resource.project)
        return projects

    @cached_property
    def _project_by_address(self) -> dict[str, str]:
        return {resource.address: resource_project(resource, {}) for resource in self.resources}

    @cached_property
    def _sharing_rules(self) -> Visibility:
        return Visibility(None, self.resources)

    @cached_property
    def _last_owner_by_storage(self) -> dict[str, str]:
        """Maps each table and stream to the project of its most recently applied source."""
        sources = (resource for resource in self.applied if resource.kind == "Source")
        return {
            storage_key: resource.project
            for resource in sources
            for storage_key in _storage_keys(resource)
        }

    @cached_property
    def _log_projects(self) -> dict[str, str]:
        """Maps each model family with a prediction log to its project."""
        return {
            **dict.fromkeys(self.families, ALL_PROJECTS),
            **prediction_log_projects(self.resources),
        }

    @cached_property
    def _model_projects(self) -> defaultdict[str, set[str]]:
        """Maps each served model name to the projects that deploy it."""
        projects = defaultdict[str, set[str]](set)
        for resource in self.resources:
            if resource.kind == "Deployment":
                projects[DeploymentSpec.model_validate(resource.spec).served_name].add(
                    resource.project
                )
        return projects

    @cached_property
    def _projects_by_storage(self) -> defaultdict[str, set[str]]:
        projects = defaultdict[str, set[str]](set)
        for resource in self.resources:
            for storage_key in _storage_keys(resource) if resource.kind == "Source" else ():
                projects[storage_key].add(resource.project)
        return projects


def required_role_for_kind(kind: str) -> Role:
    """Returns the role required to change a resource of this kind in its own project."""
    if kind in ("Quota", "Run"):  # runs record quota usage and gate decisions
        return Role.OPERATOR
    if kind == "LanguageModel":  # it reads the nodes' files, and no quota limits its memory
        return Role.OPERATOR
    return Role.OWNER if kind in _OWNER_ONLY_KINDS else Role.DEVELOPER


def _storage_keys(source: Resource) -> Iterator[str]:
    definition = source.definition
    if isinstance(definition, Source):
        yield f"table {definition.table}"
        if definition.stream is not None:
            yield f"stream {definition.stream}"
