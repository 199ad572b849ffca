"""Lists a snapshot's data files, decoding each manifest only once for related scans."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from pyiceberg.expressions import BooleanExpression
from pyiceberg.io import FileIO
from pyiceberg.manifest import DataFile, ManifestEntry, ManifestFile
from pyiceberg.table import ManifestGroupPlanner, Table

ManifestCache = dict[str, list[ManifestEntry]]
"""The live entries of manifests, by path."""


def plan_data_files(
    table: Table, snapshot_id: int, row_filter: BooleanExpression, cache: ManifestCache
) -> list[DataFile]:
    """Returns the files that may contain matching rows. The snapshot must exist."""
    snapshot = table.snapshot_by_id(snapshot_id)
    assert snapshot is not None, snapshot_id
    manifests: list[Any] = [_CachedManifest(m, cache) for m in snapshot.manifests(table.io)]
    planner = ManifestGroupPlanner(table.metadata, table.io, row_filter)
    return [task.file for task in planner.plan_files(manifests)]


@dataclass(frozen=True, slots=True)
class _CachedManifest:
    """Stands in for a ``ManifestFile`` during planning."""

    manifest: ManifestFile
    cache: ManifestCache

    def __getattr__(self, name: str) -> Any:
        return getattr(self.manifest, name)

    def fetch_manifest_entry(self, io: FileIO, discard_deleted: bool) -> list[ManifestEntry]:
        assert discard_deleted, "planning reads only live entries"
        path = self.manifest.manifest_path
        if path not in self.cache:
            self.cache[path] = self.manifest.fetch_manifest_entry(io)
        return self.cache[path]
