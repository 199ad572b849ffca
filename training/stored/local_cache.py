"""A verified local disk cache for object storage, shared by all processes on a node."""

from __future__ import annotations

import shutil
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from tondo.features.errors import DamagedData
from tondo.features.system.file_locks import PinnedPaths, file_lock
from tondo.training.artifacts import LocalArtifacts

_ABANDONED_SECONDS = 86_400
_pinned_copies = PinnedPaths(256)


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

    def discard(self, is_unwanted: Callable[[Path], bool]) -> None:
        """Removes copies, even those that a process has requested lately."""
        for path in filter(is_unwanted, self._copies.places()):
            self._remove(path)
            _pinned_copies.unpin(path)

    def _lock_and_verify(self, digest: str) -> Path | None:
        path = self._copies.place(digest)
        if not _pinned_copies.pin(path):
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
        try:
            with suppress(FileNotFoundError), file_lock(path, wait=False, create=False):
                self._remove(path)
        except BlockingIOError:
            return False
        return True

    def _remove(self, path: Path) -> None:
        staging_dir = path.parents[1]
        with (
            tempfile.TemporaryDirectory(prefix=".part-", dir=staging_dir) as folder,
            suppress(FileNotFoundError),  # another process already removed it
        ):
            path.rename(Path(folder) / path.name)


def _last_used_at(path: Path) -> float:
    """Returns the Unix time when a copy was last used, or 0 if it is gone."""
    try:
        return path.stat().st_mtime
    except FileNotFoundError:
        return 0.0
