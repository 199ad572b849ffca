"""Erases rows from a table's entire history by rewriting data files, manifests and metadata.

An ordinary Iceberg delete affects only the current snapshot, so the values remain in older
snapshots and in manifest column bounds. Erasure rewrites every snapshot, preserving its id.

New files are written first, the catalog is then updated by compare-and-set, and finally all
unreferenced files are deleted. A crash leaves either the old or the new table intact, and the next
erasure deletes any leftover files.
"""

from __future__ import annotations

import itertools
import uuid
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.io.pyarrow import _dataframe_to_data_files
from pyiceberg.manifest import (
    DataFile,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestFile,
    write_manifest,
    write_manifest_list,
)
from pyiceberg.table import Table
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Snapshot, Summary

from tondo.features.offline.iceberg.copies import ManifestCopies
from tondo.features.offline.iceberg.files import (
    ReferencedFileCollector,
    files_written_by,
    list_files_recursively,
    remove_files,
)
from tondo.features.offline.iceberg.manifests import (
    read_entries,
    read_live_entries,
    read_manifest_list,
)
from tondo.features.offline.iceberg.metadata_store import MetadataStore
from tondo.features.offline.lake import EraseResult, RowMatcher, StepCallback
from tondo.features.system.lake_files import fsync_files

type DataFileReader = Callable[[DataFile, Sequence[str] | None], pa.Table]
"""Reads the given columns of a data file, or all columns for None."""
type _ManifestCounts = dict[int | None, dict[str, int]]
"""The summary counts of what each snapshot added, and under None those of all live files."""


class RowEraser:
    """Erases rows from one table. The caller must hold the table's exclusive lock."""

    def __init__(self, metadata_store: MetadataStore, name: str, report: StepCallback) -> None:
        self._metadata_store = metadata_store
        self._table = metadata_store.load(name)
        self._report = report
        self._write_id = uuid.uuid4()
        self._file_counter = itertools.count()
        # Maps each data file with matching rows to its replacements (none if all rows match).
        self._replacement_files: dict[str, list[DataFile]] = {}
        self._rewritten_manifests: dict[str, ManifestFile | None] = {}
        self._manifest_counts: dict[str, _ManifestCounts] = {}

    def run(self, columns: Sequence[str], matches: RowMatcher, read: DataFileReader) -> EraseResult:
        """Erases the matching rows. Raises Conflict if another process commits concurrently."""
        self._report("look")
        files = {
            entry.data_file.file_path: entry.data_file for entry in self._iter_manifest_entries()
        }
        masks = {
            path: mask
            for path, data in files.items()
            if pc.any(mask := matches(read(data, columns))).as_py()
        }
        rows = sum(pc.sum(mask).as_py() for mask in masks.values())
        table = self._table
        if masks:
            self._report("rewrite")
            for path, mask in masks.items():
                self._replacement_files[path] = self._rewrite_data_file(
                    read(files[path], None), mask
                )
            table = self._rewrite_metadata()
        self._report("sweep")
        removed_sizes = _remove_orphan_files(table)
        return EraseResult(rows, len(files), len(removed_sizes), sum(removed_sizes))

    def _iter_manifest_entries(self) -> Iterable[ManifestEntry]:
        """Yields the manifest entries of all snapshots, possibly with duplicates."""
        seen_paths: set[str] = set()
        for snapshot in self._table.snapshots():
            for manifest in read_manifest_list(self._table.io, snapshot.manifest_list):
                if manifest.manifest_path not in seen_paths:
                    seen_paths.add(manifest.manifest_path)
                    yield from read_entries(self._table.io, manifest)

    def _rewrite_data_file(self, rows: pa.Table, mask: Any) -> list[DataFile]:
        remaining_rows = rows.filter(pc.invert(mask))
        if not remaining_rows.num_rows:
            return []
        table = self._table
        return list(
            _dataframe_to_data_files(
                table.metadata, remaining_rows, table.io, self._write_id, self._file_counter
            )
        )

    def _rewrite_metadata(self) -> Table:
        """Writes new manifests and metadata, and points the catalog to them."""
        old_metadata: TableMetadata = self._table.metadata
        snapshots = [self._rewrite_snapshot(snapshot) for snapshot in old_metadata.snapshots]
        new_metadata = old_metadata.model_copy(update={"snapshots": snapshots, "metadata_log": []})
        return self._metadata_store.replace(self._table, new_metadata, self._before_commit)

    def _before_commit(self, location: str) -> None:
        fsync_files([*files_written_by(self._table.location(), self._write_id), location])
        self._report("commit")

    def _metadata_location(self, name: str) -> str:
        """The location of a new metadata file."""
        return f"{self._table.location()}/metadata/{name}"

    def _rewrite_snapshot(self, snapshot: Snapshot) -> Snapshot:
        old_manifests = read_manifest_list(self._table.io, snapshot.manifest_list)
        rewritten_manifests = (self._rewrite_manifest(manifest) for manifest in old_manifests)
        new_manifests = [manifest for manifest in rewritten_manifests if manifest is not None]
        if [m.manifest_path for m in new_manifests] == [m.manifest_path for m in old_manifests]:
            return snapshot
        location = self._metadata_location(f"snap-{snapshot.snapshot_id}-0-{self._write_id}.avro")
        with write_manifest_list(
            format_version=self._table.metadata.format_version,
            output_file=self._table.io.new_output(location),
            snapshot_id=snapshot.snapshot_id,
            parent_snapshot_id=snapshot.parent_snapshot_id,
            sequence_number=snapshot.sequence_number,
            avro_compression="gzip",
        ) as writer:
            writer.add_manifests(new_manifests)
        return snapshot.model_copy(
            update={
                "manifest_list": location,
                "summary": self._recount_summary(snapshot, new_manifests),
            }
        )

    def _rewrite_manifest(self, manifest: ManifestFile) -> ManifestFile | None:
        """Rewrites a manifest if its files changed. Returns None if no files remain."""
        path = manifest.manifest_path
        if path not in self._rewritten_manifests:
            entries = read_entries(self._table.io, manifest)
            if any(entry.data_file.file_path in self._replacement_files for entry in entries):
                self._rewritten_manifests[path] = self._write_manifest(manifest, entries)
            else:
                self._rewritten_manifests[path] = manifest
        return self._rewritten_manifests[path]

    def _write_manifest(
        self, manifest: ManifestFile, entries: Sequence[ManifestEntry]
    ) -> ManifestFile | None:
        new_entries = [new_entry for entry in entries for new_entry in self._rewrite_entry(entry)]
        if not new_entries:
            return None
        table = self._table
        location = self._metadata_location(f"{self._write_id}-m{next(self._file_counter)}.avro")
        with write_manifest(
            format_version=table.metadata.format_version,
            spec=table.specs()[manifest.partition_spec_id],
            schema=table.schema(),
            output_file=table.io.new_output(location),
            snapshot_id=manifest.added_snapshot_id or 0,
            avro_compression="gzip",
        ) as writer:
            for entry in new_entries:
                writer.add_entry(entry)
        new_manifest = writer.to_manifest_file()
        new_manifest.sequence_number = manifest.sequence_number
        new_manifest.min_sequence_number = manifest.min_sequence_number
        return new_manifest

    def _rewrite_entry(self, entry: ManifestEntry) -> list[ManifestEntry]:
        files = self._replacement_files.get(entry.data_file.file_path, [entry.data_file])
        return [
            ManifestEntry.from_args(
                status=entry.status,
                snapshot_id=entry.snapshot_id,
                sequence_number=entry.sequence_number,
                file_sequence_number=entry.file_sequence_number,
                data_file=file,
            )
            for file in files
        ]

    def _recount_summary(
        self, snapshot: Snapshot, manifests: Sequence[ManifestFile]
    ) -> Summary | None:
        """Returns the snapshot summary with updated row, file and byte counts."""
        summary = snapshot.summary
        if summary is None:
            return None
        counts = _summary_counts("added", []) | _summary_counts("total", [])
        for manifest in manifests:
            counts_by_snapshot = self._count_files(manifest)
            added = counts_by_snapshot.get(snapshot.snapshot_id, {})
            for name, count in (counts_by_snapshot[None] | added).items():
                counts[name] += count
        properties = dict(summary.additional_properties)
        properties |= {name: str(count) for name, count in counts.items() if name in properties}
        return Summary(operation=summary.operation, **properties)

    def _count_files(self, manifest: ManifestFile) -> _ManifestCounts:
        """Counts a manifest only once, because many snapshots share it."""
        if (path := manifest.manifest_path) not in self._manifest_counts:
            files: dict[int | None, list[DataFile]] = {None: []}
            for entry in read_live_entries(self._table.io, manifest):
                files[None].append(entry.data_file)
                if entry.status == ManifestEntryStatus.ADDED and entry.snapshot_id is not None:
                    files.setdefault(entry.snapshot_id, []).append(entry.data_file)
            self._manifest_counts[path] = {
                snapshot: _summary_counts("total" if snapshot is None else "added", group)
                for snapshot, group in files.items()
            }
        return self._manifest_counts[path]


def _remove_orphan_files(table: Table) -> list[int]:
    """Deletes a table's unreferenced files and returns their sizes."""
    copies = ManifestCopies(table.io, table.location())
    copied_files, referenced_files = copies.files(), ReferencedFileCollector(table.io)(table)
    copies.remove(copied_files, referenced_files)
    orphans = {
        location: file.size
        for location, file in list_files_recursively(table.location()).items()
        if location not in referenced_files
    }
    remove_files(orphans)
    return list(orphans.values())


def _summary_counts(kind: str, files: Sequence[DataFile]) -> dict[str, int]:
    return {
        f"{kind}-records": sum(file.record_count for file in files),
        f"{kind}-data-files": len(files),
        f"{kind}-files-size": sum(file.file_size_in_bytes for file in files),
    }
