"""Builds, opens and removes LMDB files, and translates their errors."""

from __future__ import annotations

import contextlib
import errno
import os
import threading
import time
import weakref
import zlib
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Any

import lmdb

from tondo.features.errors import FeatureError, Unavailable
from tondo.features.online.lmdb.cells import to_lmdb_row
from tondo.features.online.sealing import damaged_data_error
from tondo.features.online.store import Cell, batch_cells
from tondo.features.system.files import sync_folder

_TAIL_BYTES = 1 << 30  # doubled as often as necessary while a tail is built
_BATCH_BYTES = 16 << 20
_SPARE_TXNS = 8  # read transactions that are kept for reuse: ten times faster than new ones

_ALREADY_OPEN_MESSAGE = "already open in this process"
_OPEN_RETRIES, _OPEN_RETRY_DELAY_S = 100, 0.01

_CORRUPTION_ERRORS = (
    FileNotFoundError,
    lmdb.CorruptedError,
    lmdb.InvalidError,
    lmdb.PageNotFoundError,
    lmdb.VersionMismatchError,
)

# LMDB forbids opening a file twice in a process, but two stores may have the same root.
_ENVIRONMENTS: weakref.WeakValueDictionary[tuple[int, int], Any] = weakref.WeakValueDictionary()
_OPEN_LOCK = threading.Lock()


def build_tail(path: Path, cells: Iterable[Cell], merged_layers: Iterable[Any] = ()) -> int:
    """Writes cells to a new tail file, syncs it to disk and returns the cell count.

    The open files in ``merged_layers`` are copied first. For each key, the last cell wins.
    """

    def rows() -> Iterator[tuple[bytes, bytes]]:
        for environment in merged_layers:
            with environment.begin(buffers=False) as txn:
                yield from txn.cursor()
        yield from map(to_lmdb_row, cells)

    return _build_file(path, rows())


def copy_without(environment: Any, path: Path, excluded_keys: Collection[bytes]) -> None:
    """Copies an LMDB file without ``excluded_keys`` and syncs the copy to disk.

    LMDB's compacting copy is unsuitable because it copies whole pages, including deleted data.
    """
    with environment.begin(buffers=False) as txn:
        _build_file(path, ((key, cell) for key, cell in txn.cursor() if key not in excluded_keys))


def _build_file(path: Path, rows: Iterable[tuple[bytes, bytes]]) -> int:
    with _open_with_retry(path, map_size=_TAIL_BYTES, lock=False, sync=False) as environment:
        for batch in batch_cells(rows, _BATCH_BYTES):
            # LMDB splits fewer pages if the keys are sorted.
            while not _try_write(environment, sorted(batch.items())):
                environment.set_mapsize(2 * environment.info()["map_size"])
        environment.sync(True)
        sync_folder(path.parent)
        return int(environment.stat()["entries"])


def _try_write(environment: Any, rows: list[tuple[bytes, bytes]]) -> bool:
    try:
        with environment.begin(write=True) as txn:
            for key, cell in rows:
                txn.put(key, cell)
    except lmdb.MapFullError:
        return False
    return True


def open_environment(path: Path, *, create: bool = False, **options: Any) -> Any:
    """Returns a file's process-wide LMDB environment. Raises FileNotFoundError if it is missing."""
    with _OPEN_LOCK:
        environment = _ENVIRONMENTS.get(_inode_key(path)) if path.exists() else None
        if environment is not None:
            return environment
        if not create:
            path.stat()
        new_environment = _open_or_raise(path, options)
        if not (create or options.get("readonly") or new_environment.stat()["entries"]):
            # Valid files are never empty, so LMDB must have recreated a just-deleted file.
            new_environment.close()
            remove_with_lock_file(path)
            raise _not_found_error(path)
        _ENVIRONMENTS[_inode_key(path)] = new_environment
        return new_environment


def copy_file(path: Path, destination: Path) -> None:
    """Copies a consistent state of an LMDB file, which this process may have open."""
    with _OPEN_LOCK:
        if (environment := _ENVIRONMENTS.get(_inode_key(path))) is not None:
            environment.copy(str(destination))
        else:
            with _open_with_retry(path, readonly=True, create=False) as source:
                source.copy(str(destination))


def _open_or_raise(path: Path, options: dict[str, Any]) -> Any:
    try:
        return _open_with_retry(path, max_spare_txns=_SPARE_TXNS, **options)
    except lmdb.Error as error:
        if error.code == errno.ENOENT:
            raise _not_found_error(path) from error
        raise


def _open_with_retry(path: Path, **options: Any) -> Any:
    """Opens an LMDB file, retrying on spurious "already open" errors.

    The binding tracks open files by inode. A new file may reuse the inode of a file that another
    thread is still closing, and then briefly appears to be open.
    """
    for _ in range(_OPEN_RETRIES):
        try:
            return lmdb.open(str(path), subdir=False, mode=0o644, **options)
        except lmdb.Error as error:
            if _ALREADY_OPEN_MESSAGE not in str(error):
                raise
        time.sleep(_OPEN_RETRY_DELAY_S)
    return lmdb.open(str(path), subdir=False, mode=0o644, **options)


def _not_found_error(path: Path) -> FileNotFoundError:
    return FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(path))


def _inode_key(path: Path) -> tuple[int, int]:
    status = path.stat()
    return status.st_dev, status.st_ino


def remove_with_lock_file(path: Path) -> None:
    """Removes a file and its lock file, if they exist."""
    # Delete the lock file last, so that LMDB never pairs a new lock file with old data.
    path.unlink(missing_ok=True)
    path.with_name(f"{path.name}-lock").unlink(missing_ok=True)


def file_checksum(path: Path) -> int:
    """Computes a file's CRC-32."""
    checksum = 0
    with path.open("rb") as file:
        while block := file.read(1 << 20):
            checksum = zlib.crc32(block, checksum)
    return checksum


@contextlib.contextmanager
def translate_errors(subject: str) -> Iterator[None]:
    """Translates LMDB and disk errors into DamagedData or Unavailable."""
    try:
        yield
    except (lmdb.Error, OSError) as error:
        raise translate_error(subject, error) from error


def translate_error(subject: str, error: Exception) -> FeatureError:
    """Maps an error to DamagedData for missing or corrupt data, and otherwise to Unavailable."""
    if isinstance(error, _CORRUPTION_ERRORS):
        return damaged_data_error(subject)
    if isinstance(error, lmdb.MapFullError):
        return Unavailable(f"{subject} is full: {error}", "Materialize the view more often.")
    return Unavailable(
        f"{subject} cannot be reached: {error}",
        "Check that the disk is writable and has free space.",
    )
