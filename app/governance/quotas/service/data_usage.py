"""Measures a project's ingested rows and stored bytes.

Counts are derived from the event logs and lake snapshots, so they survive restarts. Each
measurement only reads the snapshots added since the previous one.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import cache, partial
from typing import Any

import orjson

from tondo.app.catalog.chains import prediction_log_projects
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.store import Catalog
from tondo.app.governance.quotas.policy.data import GB, DataUsage, project_data_quotas
from tondo.app.governance.quotas.service.footprints import FootprintCache
from tondo.app.installation.compose import Platform
from tondo.app.installation.table_owners import TABLE_PROJECT_KEY
from tondo.features.definitions.sources import DEAD_LETTERS_SUFFIX, Source
from tondo.features.durations import DAY, HOUR
from tondo.features.offline.tables.footprint import Footprint, iter_batch_loads
from tondo.features.offline.tables.maintenance import MaintainedLake
from tondo.features.stream.log import EventLog
from tondo.features.values.naming import declared_table
from tondo.serving.prediction_logs.buffer import base_table_name, table_name

_EVENT_SAMPLE_SIZE = 32

_OWNING_KINDS = ("Chain", "ModelFamily", "Source")


@dataclass(frozen=True, slots=True)
class _LogPartition:
    """An event log partition and its end offset at measurement time."""

    log: EventLog
    number: int
    end: int

    def count_events_since(self, start: int) -> int:
        return max(self.end - self.log.offset_at(self.number, start), 0)

    def bytes_after(self, committed_offset: int, start: int) -> int:
        """Estimates the size of events after ``committed_offset`` and timestamp ``start``."""
        # Duplicates never reach the lake, so without a time bound they would count forever.
        count = min(self.end - committed_offset, self.count_events_since(start))
        if count <= 0:
            return 0
        sample = self.log.read(self.number, self.end - count, _EVENT_SAMPLE_SIZE)
        size = sum(len(orjson.dumps(dict(event.row), default=str)) for event in sample)
        return size * count // max(len(sample), 1)


@dataclass(frozen=True, slots=True)
class _ProjectDataSources:
    """A project's tables and streams at one catalog revision.

    Attributes:
        tables: The tables that belong to the project's sources.
        all_tables: The tables that belong to any source.
        logs: Maps each prediction log to its project.
        running: The subset of ``streams`` that has not been deleted.
    """

    revision: str
    tables: frozenset[str]
    all_tables: frozenset[str]
    logs: Mapping[str, str]
    streams: Sequence[Source]
    running: frozenset[str | None]

    @classmethod
    def read(cls, catalog: Catalog, project: str) -> _ProjectDataSources:
        revision, current_sources = (
            catalog.revision(*_OWNING_KINDS),
            _sources_with_projects(catalog.resources("Source")),
        )
        sources = [*_sources_with_projects(catalog.replaced("Source")), *current_sources]
        return cls(
            revision,
            frozenset(source.table for source in _owned_sources(sources, "table", project)),
            frozenset(source.table for _, source in sources),
            _projects_by_log_table(catalog),
            _owned_sources(sources, "stream", project),
            frozenset(
                source.stream for source in _owned_sources(current_sources, "stream", project)
            ),
        )


class UsageMeter:
    """Measures projects' data usage. Not thread-safe; results are valid until ``close``."""

    def __init__(self, platform: Platform) -> None:
        self._platform = platform
        self._lake: tuple[MaintainedLake, FootprintCache] | None = None
        self._definitions: dict[str, _ProjectDataSources] = {}
        self._logs: dict[tuple[str, int], Any] = {}

    def measure(self, project: str) -> DataUsage:
        """Measures a project's current usage. Raises Unavailable if a store is not responding."""
        now = self._platform.clock.now()
        definitions = self._load_definitions(project)
        # Read the logs before the lake, so that events flushed in between are not missed.
        streams = [
            (source, self._partitions(source)) for source in self._sources_with_logs(definitions)
        ]
        ingested_tables, prediction_logs = self.tables(project)
        partitions = [
            partition for _, stream_partitions in streams for partition in stream_partitions
        ]
        return DataUsage(
            at=now,
            rows_since=cache(partial(_rows_since, list(ingested_tables.values()), partitions)),
            lake_bytes=sum(table.bytes for table in (*ingested_tables.values(), *prediction_logs)),
            log_bytes=sum(_log_bytes(*stream, ingested_tables, now - DAY) for stream in streams),
            replaced_bytes=sum(table.replaced_bytes for table in ingested_tables.values()),
        )

    def tables(self, project: str) -> tuple[dict[str, Footprint], list[Footprint]]:
        """Returns the footprints of a project's tables in two groups.

        The first group counts toward both the row and storage quotas. The second contains
        prediction logs, which only count toward storage.
        """
        if self._lake is None:
            if not self._platform.has_lake:
                return {}, []
            lake = self._platform.lake()
            self._lake = lake, FootprintCache(lake, self._platform.home.run / "footprints")
        (lake, footprints), definitions = self._lake, self._load_definitions(project)
        ingested_tables, prediction_logs = dict[str, Footprint](), list[Footprint]()
        for name, version in lake.versions().items():
            table, log_table = (
                declared_table(name).removesuffix(DEAD_LETTERS_SUFFIX),
                base_table_name(name),
            )
            if name in definitions.tables or table in definitions.tables:
                ingested_tables[name] = footprints.get(name, version)
            elif definitions.logs.get(log_table) == project:
                prediction_logs.append(footprints.get(name, version))
            elif table in definitions.all_tables or log_table in definitions.logs:
                continue
            elif (footprint := footprints.get(name, version)).marks.get(
                TABLE_PROJECT_KEY
            ) == project:
                ingested_tables[name] = footprint
        return ingested_tables, prediction_logs

    def close(self) -> None:
        """Closes the event logs that were opened for measurements."""
        while self._logs:
            self._logs.popitem()[1].close()

    def _load_definitions(self, project: str) -> _ProjectDataSources:
        with self._platform.catalog() as catalog:
            definitions = self._definitions.get(project)
            if definitions is None or definitions.revision != catalog.revision(*_OWNING_KINDS):
                definitions = self._definitions[project] = _ProjectDataSources.read(
                    catalog, project
                )
        return definitions

    def _sources_with_logs(self, definitions: _ProjectDataSources) -> list[Source]:
        """Returns the project's sources whose event log may already exist.

        Other sources are skipped, because opening a missing log would create it.
        """
        uses_external_log = self._platform.settings.stream.is_on_server
        log_dir = self._platform.home.log
        return [
            source
            for source in definitions.streams
            if (uses_external_log and source.stream in definitions.running)
            or (log_dir / str(source.stream)).exists()
        ]

    def _partitions(self, source: Source) -> list[_LogPartition]:
        key = (str(source.stream), source.partitions)
        if key not in self._logs:
            self._logs[key] = self._platform.event_log(*key)
        log = self._logs[key]
        return [_LogPartition(log, number, log.end(number)) for number in range(source.partitions)]


def data_usage_by_project(platform: Platform, quota: Resource) -> dict[str, dict[str, float]]:
    """Returns the daily row count and storage usage for each project under a data quota."""
    with platform.catalog() as catalog:
        projects = {resource.project for resource in catalog.resources("Source", "ModelFamily")}
    with closing(UsageMeter(platform)) as meter:
        usages = {
            name: meter.measure(name) for name in projects if project_data_quotas([quota], name)
        }
        return {
            name: {"rowsPerDay": usage.rows, "storedGb": round(usage.bytes / GB, 6)}
            for name, usage in usages.items()
        }


def quota_pinned_snapshots(platform: Platform) -> frozenset[int]:
    """Returns the snapshots that must not expire because ``rows_per_day`` still needs them."""
    if platform.settings.lake.snapshots_h * HOUR >= DAY or not platform.has_lake:
        return frozenset()
    with platform.catalog() as catalog:
        quotas = catalog.resources("Quota")
        projects = {
            resource.project for resource in catalog.resources("Source", "ModelFamily", "Project")
        }
    lake, start, snapshot_ids = platform.lake(), platform.clock.now() - DAY, set[int | None]()
    with closing(UsageMeter(platform)) as meter:
        for project in projects:
            limits = (quota.rows_per_day for quota in project_data_quotas(quotas, project).values())
            for table in meter.tables(project)[0] if any(limits) else ():
                for previous_snapshot, load, _ in iter_batch_loads(lake.history(table)):
                    snapshot_ids.update((previous_snapshot, load.id) if load.at >= start else ())
    return frozenset(snapshot_id for snapshot_id in snapshot_ids if snapshot_id is not None)


def _sources_with_projects(resources: Iterable[Resource]) -> list[tuple[str, Source]]:
    """Returns a (project, definition) pair for each source."""
    definitions = ((resource.project, resource.definition) for resource in resources)
    return [
        (project, definition)
        for project, definition in definitions
        if isinstance(definition, Source)
    ]


def _owned_sources(sources: Iterable[tuple[str, Source]], field: str, project: str) -> list[Source]:
    """Returns the project's sources that currently own, or last owned, a table or stream.

    Deleted sources are included, because their data remains in storage.
    """
    latest_owners = {
        getattr(definition, field): (owner, definition)
        for owner, definition in sources
        if getattr(definition, field)
    }
    return [source for owner, source in latest_owners.values() if owner == project]


def _projects_by_log_table(catalog: Catalog) -> dict[str, str]:
    """Maps each prediction log table to its project."""
    projects = prediction_log_projects(catalog.resources("Chain", "ModelFamily"))
    return {table_name(name): project for name, project in projects.items()}


def _rows_since(
    tables: Sequence[Footprint], partitions: Sequence[_LogPartition], start: int
) -> int:
    batch_rows = sum(table.rows_since(start) for table in tables)
    return batch_rows + sum(partition.count_events_since(start) for partition in partitions)


def _log_bytes(
    source: Source, partitions: Sequence[_LogPartition], tables: Mapping[str, Footprint], start: int
) -> int:
    from tondo.features.stream.landing import landed_offsets  # loads all file readers

    names = (source.table, f"{source.table}{DEAD_LETTERS_SUFFIX}")
    committed_offsets = landed_offsets(
        [tables[name].marks for name in names if name in tables], source
    )
    return sum(
        partition.bytes_after(committed_offsets[partition.number], start)
        for partition in partitions
    )
