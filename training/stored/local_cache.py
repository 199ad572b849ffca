"""A verified local disk cache for object storage, shared by all processes on a node."""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from tondo.features.errors import DamagedData
from tondo.training.artifacts import LocalArtifacts

_MAX_PINNED_COPIES = 256
_ABANDONED_SECONDS = 86_400
_pinned_copies: OrderedDict[Path, int] = OrderedDict()
"""This process's most recently used copies, held open and locked to prevent eviction."""
_pinned_copies_lock = threading.Lock()


class LocalCopyCache:
    """A local LRU cache of files and folders by digest, limited to ``max_bytes``.

    Copies in use are never evicted: each process locks the last 256 that it requested.
    """

    def __init__(self, root: Path, max_bytes: int) -> None:
        self._root = root
        self._copies = LocalArtifacts(root)
        self._max_bytes = max_bytes

    def path(self, digest: str, fetch: Callable[[Path], object]) -> Path:
        """Returns the path of a verified copy, calling ``fetch`` to write it on a cache miss.

        Raises BadInput for an invalid digest, and DamagedData if the content does not match.
        """
        path = self._lock_and_verify(digest)
        while path is None:
            self._copies.add(digest, fetch)
            path = self._lock_and_verify(digest)  # lock it first, so that it is not evicted
            self._evict()
        return path

    def _lock_and_verify(self, digest: str) -> Path | None:
        path = self._copies.place(digest)
        if not _pin(path):
            return None
        try:
            return self._copies.path(digest)
        except DamagedData:
            self._remove(path)
            return None

    def _evict(self) -> None:
        """Evicts copies over the size limit, and deletes partial copies left by crashes."""
        used_bytes = 0
        for path in sorted(self._copies.places(), key=_last_used_at, reverse=True):
            size = self._copies.size(path.name)
            if used_bytes + size <= self._max_bytes or not self._remove_if_unused(path):
                used_bytes += size
        for partial_copy in self._root.glob("*/.part-*"):
            if _last_used_at(partial_copy) < time.time() - _ABANDONED_SECONDS:
                shutil.rmtree(partial_copy, ignore_errors=True)

    def _remove_if_unused(self, path: Path) -> bool:
        """Evicts a cached copy. Returns False if a process has locked it."""
        with suppress(FileNotFoundError):
            # NFS gives exclusive locks only on files that are open for writing.
            descriptor = os.open(path, os.O_RDONLY if path.is_dir() else os.O_RDWR)
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self._remove(path)
            except BlockingIOError:
                return False
            finally:
                os.close(descriptor)
        return True

    def _remove(self, path: Path) -> None:
        staging_dir = path.parents[1]
        with (
            tempfile.TemporaryDirectory(prefix=".part-", dir=staging_dir) as folder,
            suppress(FileNotFoundError),  # another process already removed it
        ):
            path.rename(Path(folder) / path.name)


def _pin(path: Path) -> bool:
    """Locks a cached copy to prevent its eviction. Returns False if the copy is missing.

    The lock is released when the process exits, even after a crash.
    """
    with _pinned_copies_lock, suppress(FileNotFoundError):
        descriptor = os.open(path, os.O_RDONLY)
        if path in _pinned_copies:
            os.close(_pinned_copies.pop(path))
        _pinned_copies[path] = descriptor
        if len(_pinned_copies) > _MAX_PINNED_COPIES:
            os.close(_pinned_copies.popitem(last=False)[1])
        fcntl.flock(descriptor, fcntl.LOCK_SH)
        # The previous lock holder may have removed it.
        if os.path.samestat(os.fstat(descriptor), path.stat()):
            os.utime(path)
            return True
    return False


def _last_used_at(path: Path) -> float:
    """Returns the Unix time when a copy was last used, or 0 if it is gone."""
    try:
        return path.stat().st_mtime
    except FileNotFoundError:
        return 0.0
