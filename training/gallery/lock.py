"""An exclusive cross-process file lock for writers."""

from __future__ import annotations

import os
from pathlib import Path

from tondo.features.errors import Conflict
from tondo.features.system.file_locks import open_locked


class WriterLock:
    """An exclusive file lock that is released automatically if the process exits or crashes.

    Raises Conflict with the name of the holder if it is already held, even by this process.
    """

    def __init__(self, path: Path, holder: str) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        try:
            self._file = os.fdopen(open_locked(path, wait=False), "r+")
        except BlockingIOError:
            raise self._conflict_error(path) from None
        self._file.truncate(0)
        self._file.write(f"{holder} (process {os.getpid()})")
        self._file.flush()

    def _conflict_error(self, path: Path) -> Conflict:
        holder = path.read_text().strip() or "another process"
        return Conflict(
            f"{path.parent} is in use by {holder}",
            "Wait for that process to exit. To run commands concurrently, first run tondo up.",
        )

    def release(self) -> None:
        """Releases the lock."""
        self._file.truncate(0)
        self._file.close()
