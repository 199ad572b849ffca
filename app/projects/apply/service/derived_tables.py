"""Checks derived sources against the lake when a change is planned."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from tondo.app.catalog.definitions import sort_definitions
from tondo.app.catalog.resources import Resource
from tondo.app.errors import Conflict, NotFound
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.projects.apply.service.loading.source_lines import locate_definition_errors
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import DEAD_LETTERS_SUFFIX, Source
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.tables.derived_state import read_state
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import declared_table
from tondo.serving.prediction_logs.buffer import LOG_PREFIX


def check_derived_tables(platform: MetadataAndLake, resources: Sequence[Resource]) -> None:
    """Raises DefinitionError for an invalid query, or columns that do not fit a table or view.

    Queries are bound in a child process, so check the caller's permission to send code first.
    """
    with platform.catalog() as catalog:
        applied = {each.address: each.spec for each in catalog.resources("Source")}
    tables, schemas = set(platform.tables()), dict[str, dict[str, DType]]()
    for resource in sort_definitions(resources):
        definition = resource.definition
        assert definition is not None
        with locate_definition_errors(Path(resource.origin), definition):
            if isinstance(definition, Source):
                has_table = definition.table in tables
                if (
                    has_table
                    and applied.get(resource.address) == resource.spec
                    and (definition.derived is None or platform.has_current_rows(definition))
                ):
                    continue
                if definition.table != declared_table(definition.table) and not definition.at:
                    raise Conflict(
                        f"the name {definition.table} is reserved for earlier definitions of "
                        "derived tables",
                        "Give the source another table=.",
                    )
                if has_table:
                    _check_takeover(platform, definition)
                if definition.derived is not None and (
                    schema := _infer_schema(platform, definition)
                ):
                    if has_table:
                        _check_stored_rows(platform, replace(definition, schema=schema))
                    schemas[definition.name] = schema
            elif isinstance(definition, FeatureView) and definition.source.name in schemas:
                library = Library()
                library.add(definition)
                library.with_schemas(schemas)


def _check_takeover(platform: OfflineStores, source: Source) -> None:
    """Keeps loaded and derived rows out of each other's tables."""
    lake = platform.lake()
    was_derived = read_state(lake, source.table) is not None
    if source.derived is None and was_derived:
        raise Conflict(
            f"{source.table} is a derived table, so source {source.name!r} cannot load it",
            "Give the source another table=. To read the derived rows, use their own source.",
        )
    if source.derived is not None and not was_derived and lake.describe(source.table).rows:
        raise Conflict(
            f"deriving source {source.name!r} would overwrite the rows in {source.table}",
            "Give the source another table=.",
        )


def _check_stored_rows(platform: OfflineStores, source: Source) -> None:
    """Raises the Conflict that a run would, if the stored rows cannot be replaced."""
    from tondo.features.derived import planning, scope
    from tondo.features.offline.lake import source_table_spec

    lake, spec = platform.iceberg_lake(), source_table_spec(source)
    stored = lake.describe(source.table).spec
    stored.without(stored.retyped_columns(spec)).missing_columns(spec)
    try:
        versions = planning.input_versions(lake, source)
    except Conflict, NotFound:  # an input has yet to be loaded or derived
        return
    state, horizon = read_state(lake, source.table), planning.find_horizon(source, versions)
    scope.limit_to_retention(lake, source, state, None, horizon, platform.clock.now())


def _infer_schema(platform: OfflineStores, source: Source) -> dict[str, DType] | None:
    from tondo.features.derived.refresh import infer_schema
    from tondo.features.derived.sql import check_query
    from tondo.features.offline.memory import MemoryLake

    if source.table.startswith(LOG_PREFIX) or source.table.endswith(DEAD_LETTERS_SUFFIX):
        raise Conflict(
            f"the name {source.table} is reserved for prediction logs or dead letters",
            "Give the source another table=.",
        )
    check_query(source)
    with suppress(NotFound, Conflict):  # the first run checks what is not known yet
        return infer_schema(platform.lake() if platform.has_lake else MemoryLake(), source)
    return None
