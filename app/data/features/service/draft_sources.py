"""Connects the sources of unapplied views to the tables that the caller may read."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from tondo.app.access.roles import Identity
from tondo.app.catalog.namespaces import TABLE, full_name
from tondo.app.data.features.service.derived_state import (
    check_derived_table,
    derived_sources_of_table,
    derived_table_warnings,
)
from tondo.app.data.features.service.hybrid_sources import check_table_is_whole
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.installation.standing_erasures import follow_drafts
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.variables import PROJECT_VARIABLE
from tondo.app.projects.apply import check_source_readable
from tondo.features.definitions.derivations import map_inputs, upstream_sources
from tondo.features.definitions.fingerprint import input_options
from tondo.features.definitions.library import Library
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, ViewRole, joined_views
from tondo.features.findings import Finding
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.tables.derived_state import require_derived
from tondo.features.offline.tables.lake_events import with_table_schema
from tondo.features.values.dtypes import from_arrow
from tondo.features.values.naming import did_you_mean, short_name

_EVENT_OPTIONS = (
    "event_time",
    "available_at",
    "event_id",
    "duplicates_within",
    "sequence",
    "lateness",
    "before_image",
)
"""The options of a source that decide which rows count, and from when."""


class DraftSources:
    """Resolves table names in the caller's project, checks access and fills in missing schemas.

    Attributes:
        by_name: The sources that have been bound.
        remarks: Warnings about sources that differ from the applied ones.
    """

    def __init__(self, platform: MetadataAndLake, caller: Identity, library: Library) -> None:
        self._platform, self._caller, self._library = platform, caller, library
        self._bound_sources: dict[Source, Source] = {}
        self.by_name: dict[str, Source] = {}
        self.remarks: list[Finding] = []
        self._definitions: list[Source | FeatureView] = []

    def bind(self, member: FeatureView | ViewRole) -> FeatureView | ViewRole:
        """Returns a copy of a view or role that can be joined.

        Raises Forbidden if the caller may not read a table, NotFound if it does not exist, and
        Conflict if it does not match its source.
        """
        if isinstance(member, ViewRole):
            return replace(member, view=self._bind_view(member.view))
        return self._bind_view(member)

    def _bind_view(self, view: FeatureView) -> FeatureView:
        source = view.source
        if source not in self._bound_sources:
            self._bound_sources[source] = self.by_name[source.name] = self.bind_source(source)
        view = replace(view, source=self._bound_sources[source])
        self._definitions.append(view)
        return view

    def bind_source(self, source: Source) -> Source:
        """Returns a copy of a source that can be read. Raises the same errors as ``bind``."""
        self._definitions.append(bound := self._bind_source(source))
        return bound

    def apply_erasures(self) -> None:
        """Keeps erased rows out of what has been bound. Raises Conflict if that is impossible."""
        drafts = map(self._with_stored_entity, self._definitions)
        follow_drafts(self._platform, drafts, self._project)

    @property
    def _project(self) -> str:
        return self._platform.project.replace("*", "")

    def _with_stored_entity(self, draft: Source | FeatureView) -> Source | FeatureView:
        if isinstance(draft, Source) or not (project := self._project):
            return draft
        name = draft.entity.name
        stored_name = self._platform.names("Entity").find_stored_name(project, "Entity", name)
        return replace(
            draft, entity=replace(draft.entity, name=stored_name or full_name(project, name))
        )

    def _bind_source(self, source: Source) -> Source:
        source = map_inputs(source, self._with_stored_tables)
        table = self._stored_table(source.table) if source.has_lake_table else source.table
        source = replace(source, table=table, joins=[*map(self.bind, joined_views(source))] or None)
        for each in (source, *upstream_sources(source)):
            check_source_readable(self._platform, self._caller, each)
        self.remarks += self._difference_remarks(source)
        if source.is_hybrid:
            return replace(self._applied_hybrid(source), name=source.name, joins=source.joins)
        if source.at is not None:
            if source.schema is None:
                source = source.with_schema(open_external(source).infer_columns())
            open_external(source).check()
            return source
        check_table_is_whole(self._platform, table, "Use that source's definition.")
        if source.derived is not None:
            require_derived(self._platform.lake(), source)
        elif derived := derived_sources_of_table(self._platform, table):
            check_derived_table(self._platform, table)
            self.remarks += derived_table_warnings(self._platform, derived, {})
        if table not in self._platform.tables():
            raise NotFound(
                f"source {source.name!r} has no data: table {table} not found",
                f"Apply the source and call store.ingest({source.name!r}, rows), or read files in "
                "place with Source(at=Parquet(path)). To try a view on a data frame, use "
                "view.test(rows, at=…).",
            )
        self._check_columns(source)
        return with_table_schema(source, self._platform.lake())

    def _with_stored_tables(self, source: Source) -> Source:
        """Resolves the tables of an input, which identify a derivation."""
        source = map_inputs(source, self._with_stored_tables)
        if not source.has_lake_table:
            return source
        return replace(source, table=self._stored_table(source.table))

    def _applied_hybrid(self, source: Source) -> Source:
        """Finds the applied source. Reading any other would commit its boundary to the lake."""
        for other in self._library.sources():
            if other.is_hybrid and other.table == source.table:
                options = input_options(replace(source, stream=other.stream))
                has_columns = (source.schema or {}).items() <= other.columns.items()
                if has_columns and options == input_options(other):
                    return other
        raise Conflict(
            f"source {source.name!r} has both at= and stream=, and is not applied in this form",
            "Apply the source, or remove stream= and boundary= to read only the external table.",
        )

    def _stored_table(self, table: str) -> str:
        try:
            return self._platform.resolve_name(TABLE, table)
        except BadInput:
            raise BadInput(
                f"several projects have a table {table}",
                f"Open the store in the project's folder, or set {PROJECT_VARIABLE}.",
            ) from None

    def _check_columns(self, source: Source) -> None:
        schema = self._platform.lake().describe(source.table).schema
        column_names = [name for name in schema.names if not name.startswith("__")]
        for name in (source.event_time, source.available_at):
            if name in schema.names:
                continue
            if name.startswith("__"):  # a time column that Tondo adds to facts and streams
                raise Conflict(
                    f"source {source.name!r} does not match how {source.table} was loaded",
                    "Use the event_time= and stream= of the source that loaded the table.",
                )
            raise Conflict(
                f"source {source.name!r}: table {source.table} has no column {name!r}",
                did_you_mean(name, column_names, "columns"),
            )
        for name, dtype in (source.schema or {}).items():
            if name in column_names and (stored := from_arrow(schema.field(name).type)) != dtype:
                raise Conflict(
                    f"source {source.name!r} declares {name} as {dtype}, but it is {stored} in "
                    f"table {source.table}",
                    "Correct the type, or remove schema= to use the table's.",
                )

    def _difference_remarks(self, source: Source) -> Iterator[Finding]:
        """Warns if a source was declared again without an option such as ``available_at``."""
        differences = [
            [f"{name}=" for name in _EVENT_OPTIONS if getattr(other, name) != getattr(source, name)]
            for other in self._library.sources()
            if other.table == source.table and source.at is None
        ]
        if differences and all(differences):
            options = min(differences, key=len)
            yield Finding(
                "unapplied-features",
                f"Source {source.name} differs from the applied source of {source.table} in "
                f"{', '.join(options)}, so different events may count",
                "To get the same values, import the source from its project.",
                subject=source.name,
            )


def with_distinct_source_names(plan: ServicePlan) -> ServicePlan:
    """Renames sources that share a name but differ, because a join reads each name only once."""
    sources_by_name: dict[str, Source] = {}
    view_plans = []
    for view_plan in plan.views:
        view, source = view_plan.view, view_plan.view.source
        if source != sources_by_name.setdefault(source.name, source):
            name = f"{short_name(view_plan.role)}__source.{short_name(source.name)}"
            view = replace(view, source=replace(source, name=name))
        view_plans.append(replace(view_plan, view=view))
    return replace(plan, views=tuple(view_plans))
