"""Tracks which projects own each lake table, and prevents other projects from writing to it.

A table stores source rows, dead letters, a prediction log or batch predictions.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import cached_property

from tondo.app.catalog.chains import prediction_log_projects
from tondo.app.catalog.namespaces import (
    candidate_names,
    extract_prefix,
    project_prefix,
    strip_project_prefix,
)
from tondo.app.catalog.resources import Resource
from tondo.app.errors import Conflict
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.features.definitions.sources import DEAD_LETTERS_SUFFIX
from tondo.features.offline.lake import MARK_PREFIX
from tondo.features.values.naming import declared_table
from tondo.serving.prediction_logs.buffer import LOG_PREFIX, base_table_name, table_name

_OWNER_KINDS = ("Chain", "ModelFamily", "Project", "Source")


def check_new_tables(platform: MetadataAndLake, resources: Sequence[Resource]) -> None:
    """Raises Conflict if the resources would claim a table that another project owns.

    Only sources can share a table. Resources that were already applied are not rejected.
    """
    if not any(each.kind in _OWNER_KINDS for each in resources):
        return
    old_owners, new_owners = _TableOwners(platform), _TableOwners(platform, resources)
    for resource in resources:
        table, project = _source_table_name(resource), resource.project
        if not table or not project or project in old_owners.source_owners(table):
            continue
        if old_owners.table_of_source.get(resource.name) == table:  # its project was renamed
            continue
        batch_owners = set() if old_owners.source_owners(table) else old_owners.batch_owners(table)
        if _is_owned_by_others(new_owners.derived_owners(table) | batch_owners, project):
            raise Conflict(
                f"{resource.address}: table {table} belongs to another project",
                "Set the source's table= to a different name.",
            )
        dead_letters = f"{table}{DEAD_LETTERS_SUFFIX}"
        if not old_owners.source_owners(table) and _is_owned_by_others(
            new_owners.direct_owners(dead_letters), project
        ):
            raise Conflict(
                f"{resource.address}: dead-letter table {dead_letters} belongs to another project",
                "Set the source's table= to a different name.",
            )
    new_logs = {
        log: project for log, project in new_owners.logs.items() if log not in old_owners.logs
    }
    for table in new_owners.tables_with_log_prefix() if new_logs else ():
        project = new_logs.get(base_table_name(table), "")
        if project and _is_owned_by_others(new_owners.direct_owners(table), project):
            raise Conflict(
                f"the new model's prediction log table {table} belongs to another project",
                "Choose another name for the model.",
            )


def predictions_table(platform: MetadataAndLake, project: str, name: str) -> str:
    """Returns a project's batch predictions table, prefixed if another project owns ``name``.

    Raises Conflict if the table is reserved for dead letters or a prediction log.
    """
    owners = _TableOwners(platform)
    table = owners.resolve_batch_table(project, name) or next(
        candidate
        for candidate in candidate_names(project, name)
        if not _is_owned_by_others(owners.all_owners(candidate), project)
    )
    if declared_table(table) in owners.computed_tables:
        raise Conflict(f"table {table} is derived from other sources", "Choose a new table name.")
    if owners.derived_owners(table):
        content = "dead letters" if table.endswith(DEAD_LETTERS_SUFFIX) else "a prediction log"
        hint = "Choose a new table name, or one of this project's source tables."
        raise Conflict(f"table {table} is reserved for {content}", hint)
    return table


def resolve_batch_table(platform: MetadataAndLake, project: str, name: str) -> str | None:
    """Resolves a project's batch prediction table name, or returns None if it does not exist."""
    return (
        _TableOwners(platform).resolve_batch_table(project, name)
        if project and platform.has_lake
        else None
    )


def table_projects(platform: MetadataAndLake, table: str) -> set[str]:
    """Returns the projects that use a table for a source or for batch predictions."""
    return _TableOwners(platform).direct_owners(table)


def _is_owned_by_others(owners: set[str], project: str) -> bool:
    return bool(owners and project) and project not in owners


def _source_table_name(resource: Resource) -> str:
    """Returns a source's lake table name, or "" for external sources and other resources."""
    source = resource.spec["definition"] if resource.kind == "Source" else {}
    return str(source.get("table", "")) if source.get("at") is None else ""


class _TableOwners:
    """Looks up which projects own a table, as if the ``added`` resources were applied."""

    def __init__(self, platform: MetadataAndLake, added: Iterable[Resource] = ()) -> None:
        self._platform = platform
        with platform.catalog() as catalog:
            current_resources, former_sources = (
                catalog.resources(*_OWNER_KINDS),
                catalog.replaced("Source"),
            )
        resources = {
            resource.address: resource for resource in (*current_resources, *added)
        }.values()
        self._projects = {r.name if r.kind == "Project" else r.project for r in resources} - {""}
        self._former_owners = {
            _source_table_name(resource): resource.project for resource in former_sources
        }
        self._current_owners = defaultdict[str, set[str]](set)
        self.table_of_source: dict[str, str] = {}
        for resource in resources:
            if table := _source_table_name(resource):
                self._current_owners[table].add(resource.project)
                self.table_of_source[resource.name] = table
        self.computed_tables = {
            _source_table_name(resource)
            for resource in (*resources, *former_sources)
            if resource.kind == "Source" and resource.spec["definition"].get("derived")
        }
        self._resources = resources

    @cached_property
    def logs(self) -> dict[str, str]:
        """The project of each prediction log's table."""
        projects = prediction_log_projects(self._resources)
        return {table_name(name): project for name, project in projects.items()}

    def source_owners(self, table: str) -> set[str]:
        """Returns the projects whose sources use the table, falling back to its previous owner."""
        return (
            self._current_owners.get(table) or {self._former_owners.get(table, "")}
        ) & self._projects

    def batch_owners(self, table: str) -> set[str]:
        """Returns a set with the project that wrote the table's batch predictions, if any."""
        if table not in self._tables:
            return set()
        summary = self._platform.lake().describe(table).summary
        return {summary.get(TABLE_PROJECT_KEY, "")} & self._projects

    def direct_owners(self, table: str) -> set[str]:
        """Returns the projects that use the table for a source or for batch predictions."""
        return self.source_owners(table) or self.batch_owners(table)

    def all_owners(self, table: str) -> set[str]:
        """Returns the projects that own a table, falling back to a match on its name prefix."""
        return self.derived_owners(table) or self.direct_owners(table) or self.prefix_owners(table)

    def resolve_batch_table(self, project: str, name: str) -> str | None:
        """Resolves a project-relative table name to its stored name, or returns None."""
        tables = (
            table for table in self._tables if name in (table, strip_project_prefix(project, table))
        )
        return next((t for t in sorted(tables, key=len) if project in self.direct_owners(t)), None)

    def derived_owners(self, table: str) -> set[str]:
        """Returns the projects that use the table for dead letters or a prediction log."""
        if table.endswith(DEAD_LETTERS_SUFFIX):
            return self.source_owners(table.removesuffix(DEAD_LETTERS_SUFFIX))
        return {self.logs.get(base_table_name(table), "")} & self._projects

    def prefix_owners(self, table: str) -> set[str]:
        """Returns the projects whose prefix matches the table's name."""
        return {
            project
            for project in self._projects
            if project_prefix(project) == extract_prefix(table)
        }

    def tables_with_log_prefix(self) -> list[str]:
        """Returns the existing or declared tables whose names have the prediction log prefix."""
        tables = self._tables | self._current_owners.keys()
        return sorted(table for table in tables if table.startswith(LOG_PREFIX))

    @cached_property
    def _tables(self) -> set[str]:
        return set(self._platform.tables())


TABLE_PROJECT_KEY = f"{MARK_PREFIX}project"
"""The table summary key that records which project owns a batch prediction table."""
