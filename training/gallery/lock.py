"""An exclusive cross-process file lock for writers."""

from __future__ import annotations

import fcntl
import os
from pathlib import Path
from typing import IO

from tondo.features.errors import Conflict


class WriterLock:
    """An exclusive file lock that is released automatically if the process exits or crashes.

    Raises Conflict with the name of the holder if it is already held, even by this process.
    """

    def __init__(self, path: Path, holder: str) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        self._file: IO[str] = path.open("a+")
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            raise self._conflict_error(path) from None
        self._file.truncate(0)
        self._file.write(f"{holder} (process {os.getpid()})")
        self._file.flush()

    def _conflict_error(self, path: Path) -> Conflict:
        self._file.seek(0)
        holder = self._file.read().strip() or "another process"
        self._file.close()
        return Conflict(
            f"{path.parent} is in use by {holder}",
            "Wait for that process to exit. To run commands concurrently, first run tondo up.",
        )

    def release(self) -> None:
        """Releases the lock."""
        self._file.truncate(0)
        self._file.close()
