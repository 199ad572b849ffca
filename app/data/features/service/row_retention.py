"""Computes row retention for lake tables. Shared tables use the longest period required."""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

from tondo.app.catalog.chains import prediction_log_projects
from tondo.app.catalog.served_models import project_specs
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import DEAD_LETTERS_SUFFIX, Source
from tondo.serving.prediction_logs.buffer import base_table_name, table_name


class RetentionLimit(NamedTuple):
    """A table's row retention policy.

    Rows expire ``keep`` µs after the timestamp in ``column``, or never if ``keep`` is None.
    """

    column: str = ""
    keep: int | None = None


class RowRetention:
    """Derives table retention from sources' ``keep`` and projects' ``keep_predictions``.

    ``library`` may hold a single project's unapplied definitions. These never shorten the retention
    that other projects have applied.
    """

    def __init__(self, platform: MetadataStores, library: Library) -> None:
        with platform.catalog() as catalog:
            projects = project_specs(catalog.resources("Project"))
            models, applied_sources = (
                catalog.resources("Chain", "ModelFamily"),
                catalog.resources("Source"),
            )
        self._log_limits = defaultdict[str, dict[str, RetentionLimit]](dict)
        for name, project in prediction_log_projects(models).items():
            limit = RetentionLimit("logged_at", projects[project].keep_predictions)
            self._log_limits[table_name(name)][project] = limit
        self._project_by_source = {resource.name: resource.project for resource in applied_sources}
        self._sources_by_table = defaultdict[str, list[Source]](list)
        for source in library.sources():
            self._sources_by_table[source.table].append(source)
        self._applied_sources = defaultdict[str, list[Source]](list)
        for definition in (resource.definition for resource in applied_sources):
            if isinstance(definition, Source):
                self._applied_sources[definition.table].append(definition)

    def for_table(self, table: str) -> RetentionLimit:
        """Returns the longest retention period that applies to a table.

        Retention is unlimited if the applicable limits use different timestamp columns.
        """
        log_limits = self._log_limits.get(table) or self._log_limits.get(base_table_name(table), {})
        sources = self._sources_by_table.get(table, [])
        if not sources:
            return _longest_retention(
                [
                    *log_limits.values(),
                    *map(_source_retention, self._applied_sources[table] if log_limits else ()),
                ]
            )
        names = {source.name for source in sources}
        sources = [
            *sources,
            *(each for each in self._applied_sources[table] if each.name not in names),
        ]
        reader_projects = {self._project_by_source.get(source.name) for source in sources}
        # A source can also read what another project writes: its predictions or its dead letters.
        writer_limits = [
            limit for project, limit in log_limits.items() if project not in reader_projects
        ]
        if table.endswith(DEAD_LETTERS_SUFFIX):
            writer_sources = self._applied_sources[table.removesuffix(DEAD_LETTERS_SUFFIX)]
            writer_limits += [
                RetentionLimit()
                for each in writer_sources
                if self._project_by_source[each.name] not in reader_projects
            ]
        return _longest_retention([*map(_source_retention, sources), *writer_limits])


def _source_retention(source: Source) -> RetentionLimit:
    return RetentionLimit(source.event_time, source.keep)


def _longest_retention(limits: list[RetentionLimit]) -> RetentionLimit:
    periods = [limit.keep for limit in limits if limit.keep is not None]
    if len(periods) < len(limits) or len({limit.column for limit in limits}) != 1:
        return RetentionLimit()
    return RetentionLimit(limits[0].column, max(periods))
