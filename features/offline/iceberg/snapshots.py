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
    heads: Heads, locks: Locks, name: str, verdict: Verdict, unfinished: int, report: OnStep
) -> Freed:
    """Sets a table's tags, expires snapshots that have no reader, and removes their files."""
    table = heads.load(name)
    known_files = KnownFiles(table.io)
    # List the files first, so that the list has no file that is written later.
    files = files_below(table.location())
    copies = Copies(table.io, table.location())
    copied = copies.files()
    before = known_files(heads.load(name))
    gone: frozenset[int] = frozenset()
    if verdict:
        with locks.letting_go(name, verdict.gone) as gone:
            _change(heads, name, verdict, gone, report)
    report("sweep")
    needed = known_files(heads.load(name))
    copies.remove(copied, needed)
    unneeded = {
        location: file.size
        for location, file in files.items()
        if location not in needed and (location in before or file.mtime_ns // 1_000 < unfinished)
    }
    remove(unneeded)
    return Freed(len(gone), len(unneeded), sum(unneeded.values()))


def _change(
    heads: Heads, name: str, verdict: Verdict, gone: Collection[int], report: OnStep
) -> None:
    """Writes metadata without the snapshots; retries if another process commits meanwhile."""

    def ready(location: str) -> None:
        sync([location])
        report("commit")

    for attempt in range(_TRIES):
        table = heads.load(name)
        try:
            heads.commit(table, _without(table.metadata, verdict, gone), ready)
            return
        except CommitFailedException:
            if attempt == _TRIES - 1:
                raise


def _without(old: TableMetadata, verdict: Verdict, gone: Collection[int]) -> TableMetadata:
    ids = {snapshot.snapshot_id for snapshot in old.snapshots}
    tags = {
        tag: SnapshotRef(snapshot_id=id, snapshot_ref_type=SnapshotRefType.TAG)
        for tag, id in verdict.tags.items()
        if id in ids
    }
    refs = {tag: ref for tag, ref in old.refs.items() if tag not in verdict.untag} | tags
    past = past_of(old)
    if leaving := [one for one in old.snapshots if one.snapshot_id in gone]:
        digests = (digest for one in leaving for digest in digests_of(summary_of(one)))
        past = past.after(history_of(old).snapshots, gone, digests)
    return old.model_copy(
        update={
            "snapshots": [
                one.model_copy(update={"parent_snapshot_id": None})
                if one.parent_snapshot_id in gone
                else one
                for one in old.snapshots
                if one.snapshot_id not in gone
            ],
            "snapshot_log": [one for one in old.snapshot_log if one.snapshot_id not in gone],
            "refs": refs,
            "properties": {**old.properties, PAST: written(past)},
        }
    )
