"""Stores checkpoint snapshots in shared storage, so that a partition can move between nodes.

Each snapshot is a content-addressed checkpoint file, indexed by an empty marker file named after
its offset and digest. The two latest snapshots are retained in case one is damaged. The state is a
deterministic function of the log, so any snapshot is safe to restore. An older snapshot just
requires a longer replay.
"""

from __future__ import annotations

import logging
import re
import shutil
import threading
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Protocol

from tondo.features.errors import DamagedData, NotFound
from tondo.features.stream.checkpoint import (
    DATA_FILE,
    CellPredicate,
    Checkpoint,
    erase_cells,
    replace_checkpoint,
)
from tondo.features.system.files import storage, sync_folder
from tondo.features.system.storage import Storage

_MAX_SNAPSHOTS = 2
_LMDB_MAGIC = 0xBEEFC0DE.to_bytes(4, "little")
_RECORD_PATTERN = re.compile(r"(\d{20})-([0-9a-f]{64})")
_log = logging.getLogger("tondo.stream")


class SnapshotFileStore(Protocol):
    """A content-addressed store for one partition's snapshot files."""

    def put(self, source: Path) -> str:
        """Stores a file durably and returns its digest."""
        ...

    def path(self, digest: str) -> Path:
        """Verifies a stored file and returns its path. Raises NotFound or DamagedData."""
        ...

    def keep_only(self, digests: Collection[str]) -> None:
        """Deletes all files not listed in ``digests``, including partial files from crashes."""
        ...


class _SnapshotRecord(NamedTuple):
    offset: int
    digest: str

    @property
    def name(self) -> str:
        return f"{self.offset:020}-{self.digest}"


class CheckpointSnapshots:
    """Manages a partition's checkpoint snapshots.

    The snapshot index is in ``marker_store``, which defaults to marker files in ``folder``. If two
    processes take a snapshot concurrently, the later offset wins. Every method raises Unavailable
    if the storage fails.
    """

    def __init__(
        self, folder: Path, artifacts: SnapshotFileStore, marker_store: MarkerStore | None = None
    ) -> None:
        self._folder = folder
        self._artifacts = artifacts
        self._marker_store = marker_store or FolderMarkerStore(folder)
        self._lock = threading.Lock()

    def offset(self) -> int:
        """Returns the latest snapshot's offset, or 0 if no snapshot exists."""
        return max((record.offset for record in self._list_records()), default=0)

    def take(self, checkpoint: Checkpoint) -> int:
        """Snapshots a checkpoint if it has advanced, and returns the latest snapshot's offset."""
        with self._lock:
            latest_offset = self.offset()
            if checkpoint.offset() <= latest_offset:
                return latest_offset
            with checkpoint.copied() as copy_folder:
                with Checkpoint(copy_folder) as snapshot:
                    offset = snapshot.offset()
                self._store_snapshot(offset, copy_folder / DATA_FILE)
            return offset

    def restore(self, path: Path, offset: int) -> bool:
        """Restores the latest intact snapshot newer than ``offset``. Returns True on success."""
        for record in self._list_records():
            if record.offset <= offset:
                break
            try:
                source = self._artifacts.path(record.digest)
            except (DamagedData, NotFound) as error:
                _log.error(
                    "cannot restore the snapshot at offset %s to %s: %s", record.offset, path, error
                )
                continue
            with storage(path, "checkpoint"):
                replace_checkpoint(path, source)
            return True
        return False

    def copy_latest_from(self, other: CheckpointSnapshots) -> None:
        """Copies the partition's latest intact snapshot from another store."""
        for record in other._list_records():
            if record.offset <= self.offset():
                return
            with suppress(DamagedData, NotFound):
                self._store_snapshot(record.offset, other._artifacts.path(record.digest))
                return

    def erase(self, should_erase: CellPredicate, byte_patterns: Sequence[bytes]) -> int:
        """Applies ``erase_cells`` to every snapshot and returns the number of cells erased."""
        copy_dir, erased_count, clean_records = self._folder / "copy", 0, []
        with storage(self._folder, "snapshot store"):
            shutil.rmtree(copy_dir, ignore_errors=True)
            for offset, digest in self._list_records():
                try:
                    source = self._artifacts.path(digest)
                except DamagedData, NotFound:
                    continue
                replace_checkpoint(copy_dir, source)
                erased_count += erase_cells(copy_dir, should_erase, byte_patterns)
                clean_records.append(
                    _SnapshotRecord(offset, self._artifacts.put(copy_dir / DATA_FILE))
                )
                shutil.rmtree(copy_dir)
            self._replace_records(clean_records)
        return erased_count

    def _store_snapshot(self, offset: int, file: Path) -> None:
        record = _SnapshotRecord(offset, self._artifacts.put(file))
        with storage(self._folder, "snapshot store"):
            self._replace_records(
                sorted({record, *self._list_records()}, reverse=True)[:_MAX_SNAPSHOTS]
            )

    def _replace_records(self, records: Sequence[_SnapshotRecord]) -> None:
        """Replaces the stored records, then deletes files that are no longer referenced."""
        old_names = [record.name for record in self._list_records()]
        if records or old_names:
            self._marker_store.keep([record.name for record in records], old_names)
            self._artifacts.keep_only([record.digest for record in records])

    def _list_records(self) -> list[_SnapshotRecord]:
        """Lists the snapshot records, newest first."""
        names = map(_RECORD_PATTERN.fullmatch, self._marker_store.names())
        return sorted((_SnapshotRecord(int(n[1]), n[2]) for n in names if n), reverse=True)


def is_snapshot_file(path: Path) -> bool:
    """Whether a path is an LMDB file, which no other artifact is."""
    with suppress(FileNotFoundError, IsADirectoryError), path.open("rb") as file:
        return _LMDB_MAGIC in file.read(32)
    return False


def open_checkpoint(path: Path, snapshots: CheckpointSnapshots) -> Checkpoint:
    """Opens a checkpoint, restoring it from a snapshot if it is stale, damaged or missing.

    The processor replays any later events from the log. Raises Conflict if this process already has
    the checkpoint open, and Unavailable on a storage failure.
    """
    try:
        checkpoint = Checkpoint(path)
    except DamagedData as error:
        _log.error("rebuilding the checkpoint %s: %s", path, error)
        with storage(path, "checkpoint"):
            shutil.rmtree(path)
        checkpoint = Checkpoint(path)
    offset = checkpoint.offset()
    if snapshots.offset() <= offset:
        return checkpoint
    checkpoint.close()
    if snapshots.restore(path, offset):
        _log.info("replaced the checkpoint %s at offset %s with a newer snapshot", path, offset)
    return Checkpoint(path)


class MarkerStore(Protocol):
    """A durable set of names, stored as empty marker files."""

    def names(self) -> list[str]:
        """Returns all names in arbitrary order. May include the names of unrelated files."""
        ...

    def keep(self, names: Collection[str], former: Collection[str]) -> None:
        """Replaces the ``former`` markers with ``names``, durably adding before deleting."""
        ...


class FolderMarkerStore(MarkerStore):
    """Stores marker files in a local folder.

    If the folder does not exist, reads return nothing and writes are ignored.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def names(self) -> list[str]:
        return [path.name for path in self._folder.iterdir()] if self._folder.exists() else []

    def keep(self, names: Collection[str], former: Collection[str]) -> None:
        if not self._folder.exists():
            return
        for name in names:
            (self._folder / name).touch()
        sync_folder(self._folder)
        for name in set(former) - set(names):
            (self._folder / name).unlink(missing_ok=True)


class ObjectMarkerStore(MarkerStore):
    """Stores marker files in object storage."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    def names(self) -> list[str]:
        return [file.base_name for file in self._storage.found()]

    def keep(self, names: Collection[str], former: Collection[str]) -> None:
        for name in set(names) - set(former):
            self._storage.write(name, b"")
        for name in set(former) - set(names):
            self._storage.remove(name)
