"""Detects online versions that were not built from this installation's lake.

An online version keeps its lake snapshot from expiring. If the snapshot is missing, another
installation wrote the version, or a restore has since undone the snapshot.
"""

from __future__ import annotations

from collections.abc import Sequence
from shlex import quote

from tondo.app.errors import Conflict
from tondo.app.installation.audit_log.entries import UNSUCCESSFUL_OUTCOMES
from tondo.app.installation.audit_log.record import PLATFORM_KIND, read_audit_entries
from tondo.app.installation.compose import Platform
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.tables.added_rows import snapshot_rows
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id


def find_foreign_version(platform: Platform, view: FeatureView) -> Version | None:
    """Returns a view's current online version if this lake does not have its snapshot."""
    if not platform.settings.online.servers or not view.source.has_lake_table:
        return None
    versions = platform.online().versions(view_id(view))
    if not versions or not versions[0].snapshot:
        return None
    current, lake = versions[0], platform.lake()
    # The source may have used another table at the time.
    tables = sorted(lake.tables(), key=lambda table: table != view.source.table)
    is_known = any(snapshot_rows(lake, table, current.snapshot) is not None for table in tables)
    return None if is_known else current


def check_can_replace(platform: Platform, views: Sequence[FeatureView]) -> None:
    """Raises Conflict if materializing would overwrite another installation's features."""
    for view in views:
        version = find_foreign_version(platform, view)
        if version is not None and not was_restored_after(platform, version.cut):
            raise foreign_version_error(view)


def foreign_version_error(view: FeatureView) -> Conflict:
    """Returns the error for a view whose online values do not come from this lake."""
    return Conflict(
        f"the online values of view {view.name} were built from data that is not in this lake",
        "If another installation uses this online store, choose a different online.redis_prefix "
        "or online.cassandra_keyspace. To replace the values, run: "
        f"tondo features materialize {quote(view.name)} --full",
    )


def was_restored_after(platform: Platform, time: int) -> bool:
    """Whether a backup was restored at or after a time (UTC µs)."""
    return any(
        (entry.kind, entry.name, entry.action) == (PLATFORM_KIND, "backup", "restore")
        and entry.outcome not in UNSUCCESSFUL_OUTCOMES
        and entry.at >= time
        for entry in read_audit_entries(platform)
    )
