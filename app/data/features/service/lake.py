"""Listing and maintenance of the lake's tables."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from tondo.app.data.features.results.lake import ListedTable, MaintainedTable, TableSnapshot
from tondo.app.data.features.service.derived_state import input_snapshots_in_use
from tondo.app.data.features.service.hybrid_sources import (
    expire_streamed_events,
    find_hybrid_source,
)
from tondo.app.data.features.service.row_retention import RowRetention
from tondo.app.errors import Conflict, TondoError
from tondo.app.governance.quotas import quota_pinned_snapshots
from tondo.app.installation.compose import Platform
from tondo.app.installation.jobs.records import clear_record
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.projects.user_code import remove_unapplied_code
from tondo.app.times import format_time
from tondo.features.definitions.library import Library
from tondo.features.durations import DAY, HOUR
from tondo.features.offline.expiring_duplicates import remove_duplicates_of_expiring
from tondo.features.offline.lake import Snapshot, table_not_found_error
from tondo.features.offline.tables.maintenance import (
    MaintenanceResult,
    Retention,
    RetentionRules,
    maintain_table,
    plan_retention,
)
from tondo.features.offline.training_set import RECORD_FILE, load_training_set
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.naming import declared_table
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.spool import SpoolCommitter

_EXCHANGE_RETENTION = 7 * DAY


def list_tables(platform: OfflineStores) -> list[ListedTable]:
    """Lists the lake's tables with their sizes and snapshot counts."""
    if not platform.has_lake:
        return []
    lake = platform.lake()
    return [_summarize_table(name, lake.history(name).snapshots) for name in lake.tables()]


def table_history(platform: OfflineStores, name: str) -> list[TableSnapshot]:
    """Lists a table's snapshots, newest first. Raises NotFound, suggesting similar names."""
    if not platform.has_lake:
        raise table_not_found_error(name, ())
    return [
        {
            "snapshot": snapshot.id,
            "at": format_time(snapshot.at),
            "kind": snapshot.kind,
            "rows": snapshot.rows,
            "files": snapshot.files,
            "bytes": snapshot.bytes,
            "tags": list(snapshot.tags),
        }
        for snapshot in reversed(platform.lake().history(name).snapshots)
    ]


def maintain(
    platform: Platform,
    library: Library,
    only: str | None,
    is_trial: bool,
    advance: ProgressCallback,
) -> list[MaintainedTable]:
    """Runs maintenance on one table or all tables, and returns a result per table.

    A dry run only reports the tags it would set and the number of snapshots it would expire.
    """
    if not is_trial:
        remove_unapplied_code(platform)
    if not platform.has_lake:
        return []
    lake, now = platform.lake(), platform.clock.now()
    pinned_snapshots = referenced_snapshots(platform) | quota_pinned_snapshots(platform)
    if not is_trial:
        platform.clear_exchange(older_than=_EXCHANGE_RETENTION)
    if not is_trial and platform.cluster() is None and platform.home.spool.exists():
        # Commit the spool first: the record of landed batches may expire with a snapshot.
        SpoolCommitter(platform.home.spool, LakePredictions(lake)).commit()
    names = lake.tables()
    if only is not None and only not in names:
        raise table_not_found_error(only, names)
    results, row_retention = list[MaintainedTable](), RowRetention(platform, library)
    settings = platform.settings.lake
    retention = Retention(settings.snapshots_h * HOUR, settings.days * DAY)
    targets = [name for name in names if only in (None, name)]
    for index, name in enumerate(targets):
        advance(name, index, len(targets))
        rules = RetentionRules(
            retention, settings.unfinished_h * HOUR, *row_retention.for_table(declared_table(name))
        )
        if is_trial:
            retention_plan = plan_retention(
                lake.history(name), rules.retention, pinned_snapshots, now
            )
            results.append(
                {
                    "table": name,
                    "tagged": sorted(retention_plan.tags),
                    "snapshots": len(retention_plan.gone),
                }
            )
        else:
            _remove_expiring_duplicates(platform, library, name, rules, now)
            rows, problem = 0, ""
            try:
                if source := find_hybrid_source(platform, name):
                    rows = expire_streamed_events(platform, source)
            except TondoError as error:  # an unreadable external table must not stop the rest
                problem = error.what
            result = maintain_table(lake, name, rules, pinned_snapshots, now, lambda step: None)
            result = replace(result, rows=result.rows + rows, busy=result.busy or problem)
            results.append(_maintenance_result(result))
    if only is None and not is_trial:
        clear_record(platform.home, "maintain")
    return results


def _remove_expiring_duplicates(
    platform: MetadataAndLake, library: Library, table: str, rules: RetentionRules, now: int
) -> None:
    for condition in rules.expired_rows_filter(now):
        sources = [
            s for each in (library, platform.library()) for s in each.sources() if s.table == table
        ]
        # A row must stay if any source of a shared table counts it.
        meanings = {(s.id_columns, s.duplicate_window, s.available_at, s.lateness) for s in sources}
        if (
            len(meanings) == 1
            and sources[0].id_columns
            and sources[0].schema
            and not sources[0].derived
        ):
            with suppress(Conflict):  # the table is locked, so nothing expires either
                remove_duplicates_of_expiring(platform.iceberg_lake(), sources[0], condition.value)


def referenced_snapshots(platform: Platform) -> frozenset[int]:
    """Returns the ids of the snapshots that training sets, online views and derived tables need."""
    folders = [path.parent for path in platform.home.training_sets.glob(f"*/{RECORD_FILE}")]
    snapshots = {
        snapshot for path in folders for snapshot in load_training_set(path).snapshots.values()
    }
    if platform.has_online_store:
        store = platform.online()
        versions = (version for view in store.views() for version in store.versions(view))
        snapshots |= {version.snapshot for version in versions}
    return frozenset(snapshots | input_snapshots_in_use(platform))


def _summarize_table(name: str, snapshots: tuple[Snapshot, ...]) -> ListedTable:
    latest_snapshot = snapshots[-1] if snapshots else None
    return {
        "table": name,
        "rows": latest_snapshot.rows if latest_snapshot else 0,
        "bytes": latest_snapshot.bytes if latest_snapshot else 0,
        "files": latest_snapshot.files if latest_snapshot else 0,
        "snapshots": len(snapshots),
        "tags": sum(len(snapshot.tags) for snapshot in snapshots),
        "changedAt": format_time(latest_snapshot.at) if latest_snapshot else None,
    }


def _maintenance_result(report: MaintenanceResult) -> MaintainedTable:
    return {
        "table": report.table,
        "rows": report.rows,
        "compacted": report.compacted.files,
        "into": report.compacted.into,
        "tagged": list(report.tagged),
        "snapshots": report.freed.snapshots,
        "files": report.freed.files,
        "bytes": report.freed.bytes,
        "busy": report.busy,
    }
