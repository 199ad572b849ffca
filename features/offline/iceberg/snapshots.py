"""Expires snapshots and deletes unreferenced files.

PyIceberg's ``expire_snapshots`` only updates metadata. This module also deletes files referenced
only by expired snapshots, and orphan files older than a grace period.
"""

from __future__ import annotations

from collections.abc import Collection

from pyiceberg.exceptions import CommitFailedException
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.refs import SnapshotRef, SnapshotRefType

from tondo.features.offline.iceberg.copies import ManifestCopies
from tondo.features.offline.iceberg.files import (
    ReferencedFileCollector,
    list_files_recursively,
    remove_files,
)
from tondo.features.offline.iceberg.locks import TableLocks
from tondo.features.offline.iceberg.metadata import (
    EXPIRED_SNAPSHOTS_KEY,
    read_expired_snapshots,
    read_history,
    serialize_expired_snapshots,
    snapshot_summary,
)
from tondo.features.offline.iceberg.metadata_store import MetadataStore
from tondo.features.offline.lake import StepCallback, summary_digests
from tondo.features.offline.tables.maintenance import CleanupResult, RetentionPlan
from tondo.features.system.lake_files import fsync_files

_MAX_ATTEMPTS = 20


def expire_snapshots(
    store: MetadataStore,
    locks: TableLocks,
    name: str,
    plan: RetentionPlan,
    orphan_cutoff: int,
    report: StepCallback,
) -> CleanupResult:
    """Sets a table's tags, expires snapshots that have no reader, and removes their files."""
    table = store.load(name)
    collect_files = ReferencedFileCollector(table.io)
    # List the files first, so that the list has no file that is written later.
    files = list_files_recursively(table.location())
    copies = ManifestCopies(table.io, table.location())
    copied_files = copies.files()
    files_before = collect_files(store.load(name))
    expired_ids: frozenset[int] = frozenset()
    if plan:
        with locks.lock_for_expiry(name, plan.gone) as expired_ids:
            _commit_expiration(store, name, plan, expired_ids, report)
    report("sweep")
    live_files = collect_files(store.load(name))
    copies.remove(copied_files, live_files)
    unreferenced_files = {
        location: file.size
        for location, file in files.items()
        if location not in live_files
        and (location in files_before or file.mtime_ns // 1_000 < orphan_cutoff)
    }
    remove_files(unreferenced_files)
    return CleanupResult(
        len(expired_ids), len(unreferenced_files), sum(unreferenced_files.values())
    )


def _commit_expiration(
    store: MetadataStore,
    name: str,
    plan: RetentionPlan,
    expired_ids: Collection[int],
    report: StepCallback,
) -> None:
    """Commits metadata without the expired snapshots, retrying on commit conflicts."""

    def before_commit(location: str) -> None:
        fsync_files([location])
        report("commit")

    for attempt in range(_MAX_ATTEMPTS):
        table = store.load(name)
        try:
            store.commit(table, _drop_snapshots(table.metadata, plan, expired_ids), before_commit)
            return
        except CommitFailedException:
            if attempt == _MAX_ATTEMPTS - 1:
                raise


def _drop_snapshots(
    metadata: TableMetadata, plan: RetentionPlan, expired_ids: Collection[int]
) -> TableMetadata:
    ids = {snapshot.snapshot_id for snapshot in metadata.snapshots}
    tags = {
        tag: SnapshotRef(snapshot_id=snapshot_id, snapshot_ref_type=SnapshotRefType.TAG)
        for tag, snapshot_id in plan.tags.items()
        if snapshot_id in ids
    }
    refs = {tag: ref for tag, ref in metadata.refs.items() if tag not in plan.untag} | tags
    expiry_record = read_expired_snapshots(metadata)
    if expired_snapshots := [
        entry for entry in metadata.snapshots if entry.snapshot_id in expired_ids
    ]:
        digests = (
            digest
            for entry in expired_snapshots
            for digest in summary_digests(snapshot_summary(entry))
        )
        expiry_record = expiry_record.after(read_history(metadata).snapshots, expired_ids, digests)
    return metadata.model_copy(
        update={
            "snapshots": [
                entry.model_copy(update={"parent_snapshot_id": None})
                if entry.parent_snapshot_id in expired_ids
                else entry
                for entry in metadata.snapshots
                if entry.snapshot_id not in expired_ids
            ],
            "snapshot_log": [
                entry for entry in metadata.snapshot_log if entry.snapshot_id not in expired_ids
            ],
            "refs": refs,
            "properties": {
                **metadata.properties,
                EXPIRED_SNAPSHOTS_KEY: serialize_expired_snapshots(expiry_record),
            },
        }
    )
