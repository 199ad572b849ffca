"""Expires snapshots together with their files.

PyIceberg's ``expire_snapshots`` removes metadata only. Here the files are removed too: those that
only expired snapshots had and, after a grace period, those that no snapshot ever had.
"""

from __future__ import annotations

from collections.abc import Collection

from pyiceberg.exceptions import CommitFailedException
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.refs import SnapshotRef, SnapshotRefType

from tondo.features.offline.iceberg.copies import Copies
from tondo.features.offline.iceberg.files import KnownFiles, files_below, remove
from tondo.features.offline.iceberg.heads import Heads
from tondo.features.offline.iceberg.locks import Locks
from tondo.features.offline.iceberg.metadata import PAST, history_of, past_of, summary_of, written
from tondo.features.offline.lake import OnStep, digests_of
from tondo.features.offline.upkeep import Freed, Verdict
from tondo.features.system.lake_files import sync

_TRIES = 20


def expire(
    heads: Heads, locks: Locks, name: str, verdict: Verdict, orphan_cutoff: int, report: OnStep
) -> Freed:
    """Sets a table's tags, expires snapshots that have no reader, and removes their files."""
    table = heads.load(name)
    known_files = KnownFiles(table.io)
    # List the files first, so that the list has no file that is written later.
    files = files_below(table.location())
    copies = Copies(table.io, table.location())
    copied = copies.files()
    before = known_files(heads.load(name))
    expired_ids: frozenset[int] = frozenset()
    if verdict:
        with locks.letting_go(name, verdict.gone) as expired_ids:
            _change(heads, name, verdict, expired_ids, report)
    report("sweep")
    needed = known_files(heads.load(name))
    copies.remove(copied, needed)
    unneeded = {
        location: file.size
        for location, file in files.items()
        if location not in needed and (location in before or file.mtime_ns // 1_000 < orphan_cutoff)
    }
    remove(unneeded)
    return Freed(len(expired_ids), len(unneeded), sum(unneeded.values()))


def _change(
    heads: Heads, name: str, verdict: Verdict, expired_ids: Collection[int], report: OnStep
) -> None:
    """Writes metadata without the snapshots; retries if another process commits meanwhile."""

    def before_commit(location: str) -> None:
        sync([location])
        report("commit")

    for attempt in range(_TRIES):
        table = heads.load(name)
        try:
            heads.commit(table, _without(table.metadata, verdict, expired_ids), before_commit)
            return
        except CommitFailedException:
            if attempt == _TRIES - 1:
                raise


def _without(old: TableMetadata, verdict: Verdict, expired_ids: Collection[int]) -> TableMetadata:
    ids = {snapshot.snapshot_id for snapshot in old.snapshots}
    tags = {
        tag: SnapshotRef(snapshot_id=id, snapshot_ref_type=SnapshotRefType.TAG)
        for tag, id in verdict.tags.items()
        if id in ids
    }
    refs = {tag: ref for tag, ref in old.refs.items() if tag not in verdict.untag} | tags
    past = past_of(old)
    if expired := [entry for entry in old.snapshots if entry.snapshot_id in expired_ids]:
        digests = (digest for entry in expired for digest in digests_of(summary_of(entry)))
        past = past.after(history_of(old).snapshots, expired_ids, digests)
    return old.model_copy(
        update={
            "snapshots": [
                entry.model_copy(update={"parent_snapshot_id": None})
                if entry.parent_snapshot_id in expired_ids
                else entry
                for entry in old.snapshots
                if entry.snapshot_id not in expired_ids
            ],
            "snapshot_log": [
                entry for entry in old.snapshot_log if entry.snapshot_id not in expired_ids
            ],
            "refs": refs,
            "properties": {**old.properties, PAST: written(past)},
        }
    )
