"""Locks between processes. The system releases them when a process exits, even after a crash."""

from __future__ import annotations

import fcntl
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path


def open_locked(
    path: Path,
    *,
    shared: bool = False,
    wait: bool = True,
    create: bool = True,
    mode: int = 0o666,
    busy: Exception | None = None,
) -> int:
    """Locks a file or folder, and returns a descriptor that holds the lock until it is closed.

    If another descriptor has the lock, it raises ``busy``, or without ``wait``, BlockingIOError.
    ``create`` creates a missing file, with ``mode``.
    """
    # NFS gives exclusive locks only on files that are open for writing.
    is_read_only = not create and (shared or path.is_dir())
    descriptor = os.open(
        path, os.O_RDONLY if is_read_only else os.O_RDWR | os.O_CREAT * create, mode
    )
    kind = fcntl.LOCK_SH if shared else fcntl.LOCK_EX
    try:
        fcntl.flock(descriptor, kind if wait and busy is None else kind | fcntl.LOCK_NB)
    except BaseException as error:
        os.close(descriptor)
        if busy is not None and isinstance(error, BlockingIOError):
            raise busy from None
        raise
    return descriptor


@contextmanager
def file_lock(
    path: Path,
    *,
    shared: bool = False,
    wait: bool = True,
    create: bool = True,
    mode: int = 0o666,
    busy: Exception | None = None,
) -> Iterator[int]:
    """Holds the lock of ``open_locked`` during a block, and yields its descriptor."""
    descriptor = open_locked(path, shared=shared, wait=wait, create=create, mode=mode, busy=busy)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def is_locked(path: Path) -> bool:
    """Whether a file exists and has an exclusive lock. Two probes do not see each other."""
    try:
        with suppress(FileNotFoundError, NotADirectoryError):
            os.close(open_locked(path, shared=True, wait=False, create=False))
    except BlockingIOError:
        return True
    return False


class PinnedPaths:
    """Shared locks on the ``limit`` cache entries that this process used last, against eviction."""

    def __init__(self, limit: int) -> None:
        self._limit, self._mutex = limit, threading.Lock()
        self._descriptors: dict[Path, int] = {}

    def unpin(self, path: Path) -> None:
        """Releases a lock, which would keep a deleted file on the disk."""
        with self._mutex:
            if path in self._descriptors:
                os.close(self._descriptors.pop(path))

    def pin(self, path: Path) -> bool:
        """Locks a file or folder, and marks it as used. Returns False if it is missing."""
        with self._mutex, suppress(FileNotFoundError):
            descriptor = open_locked(path, shared=True, create=False)
            if path in self._descriptors:
                os.close(self._descriptors.pop(path))
            self._descriptors[path] = descriptor
            if len(self._descriptors) > self._limit:
                os.close(self._descriptors.pop(next(iter(self._descriptors))))
            # The previous lock holder may have removed it.
            if os.path.samestat(os.fstat(descriptor), path.stat()):
                os.utime(path)
                return True
        return False
