"""Copies of a partition's checkpoint that every node can read, so that the partition can move.

A snapshot is the file of a checkpoint, stored under its digest. An empty record file has offset and
digest as its name. The two latest snapshots are kept: if one is damaged, the other is used. The
state depends only on the log before its offset, so any snapshot of the partition is correct, and an
older one only means that more events are read again.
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
    DATA,
    CellPredicate,
    Checkpoint,
    erase_cells,
    replace_checkpoint,
)
from tondo.features.system.files import storage, sync_folder
from tondo.features.system.storage import Storage

_MAX_SNAPSHOTS = 2
_RECORD = re.compile(r"(\d{20})-([0-9a-f]{64})")
_log = logging.getLogger("tondo.stream")


class Artifacts(Protocol):
    """Stores files of one partition under the digest of their content."""

    def put(self, source: Path) -> str:
        """Stores a file durably and returns its digest."""
        ...

    def path(self, digest: str) -> Path:
        """The path of the verified file. Raises NotFound or DamagedData."""
        ...

    def keep_only(self, digests: Collection[str]) -> None:
        """Removes all other files, and leftovers of a crash."""
        ...


class _SnapshotRecord(NamedTuple):
    offset: int
    digest: str

    @property
    def name(self) -> str:
        return f"{self.offset:020}-{self.digest}"


class Snapshots:
    """A partition's snapshots. Their records are stored in ``marks``, by default in ``folder``.

    If two processes take a snapshot concurrently, the later offset wins. Every method raises
    Unavailable if the storage fails.
    """

    def __init__(self, folder: Path, artifacts: Artifacts, marks: Marks | None = None) -> None:
        self._folder = folder
        self._artifacts = artifacts
        self._marks = marks or FolderMarks(folder)
        self._lock = threading.Lock()

    def offset(self) -> int:
        """The offset of the latest snapshot; 0 if there is none."""
        return max((record.offset for record in self._records()), default=0)

    def take(self, checkpoint: Checkpoint) -> int:
        """Snapshots a checkpoint if it has advanced, and returns the latest snapshot's offset."""
        with self._lock:
            latest = self.offset()
            if checkpoint.offset() <= latest:
                return latest
            with checkpoint.copied() as copy:
                with Checkpoint(copy) as copied:
                    offset = copied.offset()
                self._store(offset, copy / DATA)
            return offset

    def restore(self, path: Path, offset: int) -> bool:
        """Replaces a checkpoint by the latest intact snapshot, if that is after ``offset``."""
        for record in self._records():
            if record.offset <= offset:
                break
            try:
                source = self._artifacts.path(record.digest)
            except (DamagedData, NotFound) as error:
                _log.error("cannot use the snapshot at %s of %s: %s", record.offset, path, error)
                continue
            with storage(path, "checkpoint"):
                replace_checkpoint(path, source)
            return True
        return False

    def take_over(self, other: Snapshots) -> None:
        """Copies the partition's latest intact snapshot from another store."""
        for record in other._records():
            if record.offset <= self.offset():
                return
            with suppress(DamagedData, NotFound):
                self._store(record.offset, other._artifacts.path(record.digest))
                return

    def erase(self, unwanted: CellPredicate, traces: Sequence[bytes]) -> int:
        """Removes cells from all snapshots as ``erase_cells`` does; returns how many there were."""
        copy, cells, clean = self._folder / "copy", 0, []
        with storage(self._folder, "snapshot store"):
            shutil.rmtree(copy, ignore_errors=True)
            for offset, digest in self._records():
                try:
                    source = self._artifacts.path(digest)
                except (DamagedData, NotFound):
                    continue
                replace_checkpoint(copy, source)
                cells += erase_cells(copy, unwanted, traces)
                clean.append(_SnapshotRecord(offset, self._artifacts.put(copy / DATA)))
                shutil.rmtree(copy)
            self._replace_records(clean)
        return cells

    def _store(self, offset: int, file: Path) -> None:
        new = _SnapshotRecord(offset, self._artifacts.put(file))
        with storage(self._folder, "snapshot store"):
            self._replace_records(sorted({new, *self._records()}, reverse=True)[:_MAX_SNAPSHOTS])

    def _replace_records(self, records: Sequence[_SnapshotRecord]) -> None:
        """Replaces the stored records, then deletes files that are no longer referenced."""
        former = [record.name for record in self._records()]
        if records or former:
            self._marks.keep([record.name for record in records], former)
            self._artifacts.keep_only([record.digest for record in records])

    def _records(self) -> list[_SnapshotRecord]:
        """The existing records, the latest first."""
        names = map(_RECORD.fullmatch, self._marks.names())
        return sorted((_SnapshotRecord(int(n[1]), n[2]) for n in names if n), reverse=True)


def open_checkpoint(path: Path, snapshots: Snapshots) -> Checkpoint:
    """Opens a checkpoint, restoring it from a snapshot if it is stale, damaged or missing.

    Events that are in neither are read from the log again. Raises the same errors as Checkpoint,
    except for damage.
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


class Marks(Protocol):
    """A durable set of names, stored as empty marker files."""

    def names(self) -> list[str]:
        """Returns all names in arbitrary order. May include the names of unrelated files."""
        ...

    def keep(self, names: Collection[str], former: Collection[str]) -> None:
        """Adds names durably, then removes the ``former`` ones that are not among them."""
        ...


class FolderMarks(Marks):
    """Stores marks in a local folder. A missing folder reads as empty and ignores writes."""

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


class StorageMarks(Marks):
    """Stores marks in object storage."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    def names(self) -> list[str]:
        return [file.base_name for file in self._storage.found()]

    def keep(self, names: Collection[str], former: Collection[str]) -> None:
        for name in set(names) - set(former):
            self._storage.write(name, b"")
        for name in set(former) - set(names):
            self._storage.remove(name)
