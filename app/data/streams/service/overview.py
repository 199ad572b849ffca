"""Reports each stream's lag, backlog and dead letters."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.app.data.streams.results import (
    DeadLetterReason,
    ListedStream,
    StreamedSource,
    StreamWorkerHealth,
)
from tondo.app.data.streams.service.held_views import report_held_views
from tondo.app.installation.actor_names import stream_actor_names
from tondo.app.installation.cluster import connect
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.times import format_time
from tondo.features.definitions.sources import Source
from tondo.features.offline.ingest import FILE_COLUMN, REASON_COLUMN, dead_letter_name
from tondo.features.offline.lake import Lake, Snapshot

_HEALTH_TIMEOUT_S = 2.0
_MAX_DEAD_LETTERS = 1_000_000
"""The maximum row count for which a dead-letter table is broken down by reason."""
_MAX_REASONS = 100


def list_stream_statuses(platform: MetadataAndLake) -> list[ListedStream]:
    """Lists the streams with their last lake commit time and dead-letter count."""
    lake = platform.lake() if platform.has_lake else None
    tables = frozenset[str]() if lake is None else frozenset(lake.tables())
    results: list[ListedStream] = []
    for stream, source in zip(
        list_partition_statuses(platform), _stream_projects(platform), strict=True
    ):
        snapshot, dead_letter_snapshot = (
            _latest_snapshot(lake, name) if lake is not None and name in tables else None
            for name in (source.table, dead_letter_name(source))
        )
        committed_at = None if snapshot is None else format_time(snapshot.at)
        results.append(
            {
                **stream,
                "landed": committed_at,
                "deadLetters": dead_letter_snapshot.rows if dead_letter_snapshot else 0,
            }
        )
    return results


def list_partition_statuses(platform: MetadataAndLake) -> list[StreamedSource]:
    """Lists streaming sources and their partitions. Unresponsive workers have no ``state``."""
    projects = _stream_projects(platform)
    health = _fetch_worker_health(platform, list(projects))
    return [
        {
            "source": source.name,
            "stream": str(source.stream),
            "project": project,
            "partitions": [
                {"partition": number, "state": health.get(name)}
                for number, name in enumerate(stream_actor_names(source))
            ],
        }
        for source, project in projects.items()
    ]


def _stream_projects(platform: MetadataStores) -> dict[Source, str]:
    """Maps each streaming source to its project."""
    with platform.catalog() as catalog:
        resources = [stored.resource for stored in catalog.list("Source")]
    sources = ((resource.definition, resource.project) for resource in resources)
    return {
        source: project
        for source, project in sources
        if isinstance(source, Source) and source.stream is not None
    }


def count_dead_letter_reasons(platform: OfflineStores, source: Source) -> list[DeadLetterReason]:
    """Counts a source's dead letters by reason, most frequent first."""
    table = dead_letter_name(source)
    lake = platform.lake() if platform.has_lake else None
    if lake is None or table not in lake.tables():
        return []
    latest_snapshot = _latest_snapshot(lake, table)
    if latest_snapshot is None or latest_snapshot.rows > _MAX_DEAD_LETTERS:
        return []
    reason_groups = lake.scan(table, columns=[REASON_COLUMN, FILE_COLUMN]).group_by(REASON_COLUMN)
    counts = reason_groups.aggregate([([], "count_all"), (FILE_COLUMN, "max")])
    rows = counts.sort_by([("count_all", "descending"), (REASON_COLUMN, "ascending")]).slice(
        0, _MAX_REASONS
    )
    return [
        {
            "reason": row[REASON_COLUMN],
            "events": row["count_all"],
            "from": row[f"{FILE_COLUMN}_max"],
        }
        for row in rows.to_pylist()
    ]


def _latest_snapshot(lake: Lake, table: str) -> Snapshot | None:
    snapshots = lake.history(table).snapshots
    return snapshots[-1] if snapshots else None


def _fetch_worker_health(
    platform: MetadataAndLake, sources: Sequence[Source]
) -> dict[str, StreamWorkerHealth]:
    """Fetches the latest metrics from each responsive worker, keyed by worker name."""
    cluster = platform.cluster()
    if not sources or cluster is None or not cluster.is_alive():
        return {}
    connect(cluster)  # before the import: Ray reads its settings when it is imported
    from tondo.app.data.streams.service.workers import worker_health

    names = [name for source in sources for name in stream_actor_names(source)]
    return report_held_views(platform, worker_health(names, _HEALTH_TIMEOUT_S))
