"""Lists a snapshot's data files, decoding each manifest only once for related scans."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from pyiceberg.expressions import AlwaysTrue, BooleanExpression
from pyiceberg.io import FileIO
from pyiceberg.manifest import DataFile, DataFileContent, ManifestEntry, ManifestFile
from pyiceberg.table import ManifestGroupPlanner, Table

from tondo.features.offline.iceberg.manifests import read_live_entries, read_manifest_list


@dataclass(frozen=True, slots=True)
class ManifestCache:
    """The contents of manifest lists and the live entries of manifests, by path."""

    lists: dict[str, list[ManifestFile]] = field(default_factory=dict)
    entries: dict[str, list[ManifestEntry]] = field(default_factory=dict)


def plan_data_files(
    table: Table, snapshot_id: int, row_filter: BooleanExpression, cache: ManifestCache
) -> list[DataFile]:
    """Returns the files that may contain matching rows. The snapshot must exist."""
    files = (entry.data_file for entry in plan_entries(table, snapshot_id, row_filter, cache))
    return [file for file in files if file.content == DataFileContent.DATA]


def plan_entries(
    table: Table, snapshot_id: int, row_filter: BooleanExpression, cache: ManifestCache
) -> list[ManifestEntry]:
    """Like ``plan_data_files``, but returns the manifest entries of data and delete files."""
    snapshot = table.snapshot_by_id(snapshot_id)
    assert snapshot is not None, snapshot_id
    if (path := snapshot.manifest_list) not in cache.lists:
        cache.lists[path] = read_manifest_list(table.io, path)
    manifests: list[Any] = [_CachedManifest(m, cache.entries) for m in cache.lists[path]]
    if row_filter == AlwaysTrue() and not any(each.content for each in manifests):
        # Without delete files there is nothing to plan, but the planner would evaluate every file.
        entries = (e for each in manifests for e in each.fetch_manifest_entry(table.io, True))
        return [entry for entry in entries if entry.data_file.record_count]
    planner = ManifestGroupPlanner(table.metadata, table.io, row_filter)
    # plan_files also computes a residual filter for each file, which is slow and is not used.
    return [entry for each in planner.plan_manifest_entries(manifests) for entry in each]


@dataclass(frozen=True, slots=True)
class _CachedManifest:
    """Stands in for a ``ManifestFile`` during planning."""

    manifest: ManifestFile
    cache: dict[str, list[ManifestEntry]]

    def __getattr__(self, name: str) -> Any:
        return getattr(self.manifest, name)

    def fetch_manifest_entry(self, io: FileIO, discard_deleted: bool) -> list[ManifestEntry]:
        assert discard_deleted, "planning reads only live entries"
        path = self.manifest.manifest_path
        if path not in self.cache:
            self.cache[path] = read_live_entries(io, self.manifest)
        return self.cache[path]
