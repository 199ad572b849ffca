"""The pipe to which all HAProxy processes of a node log, so that no request waits for a disk.

It has a name, so that a new manager can go on reading where a dead one has stopped.
"""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
import termios
from contextlib import suppress
from pathlib import Path

from tondo.features.system.file_locks import open_locked
from tondo.serving.front_door import keeper
from tondo.serving.operating_system import enlarge_pipe

_PIPE_BYTES = 1024 * 1024
"""Enough for about 20,000 requests."""


class LogPipe:
    """The only reader of the pipe in ``folder``. HAProxy inherits the descriptors ``writers``."""

    def __init__(self, folder: Path, writer_count: int = 1) -> None:
        self._folder, self._lock = folder, open_locked(folder / keeper.LOCK)
        with suppress(FileExistsError):
            os.mkfifo(folder / keeper.PIPE, 0o600)
        self._reader = os.open(folder / keeper.PIPE, os.O_RDONLY | os.O_NONBLOCK)
        # Since HAProxy could read them too, its lines stay in the pipe while nobody else does.
        self.writers = [os.open(folder / keeper.PIPE, os.O_RDWR) for _ in range(writer_count)]
        self._capacity = enlarge_pipe(self._reader, _PIPE_BYTES)

    def take_backlog(self) -> bytes:
        """Returns the lines that were logged between two readers."""
        path = self._folder / keeper.BACKLOG
        lines = path.read_bytes() if path.exists() else b""
        path.unlink(missing_ok=True)
        return lines

    def fill(self) -> float:
        """Returns the used fraction of the pipe."""
        size = fcntl.ioctl(self._reader, termios.FIONREAD, bytes(4))
        return int.from_bytes(size, sys.byteorder) / self._capacity

    def read(self) -> bytes:
        """Empties the pipe. Each line is written atomically, so none is split."""
        try:
            return os.read(self._reader, self._capacity)
        except BlockingIOError:
            return b""

    def start_keeper(self, node_pid: int) -> subprocess.Popen[bytes]:
        """Starts the process that takes over if this one dies. See ``keeper``."""
        command = [sys.executable, "-P", keeper.__file__, str(self._folder), str(node_pid)]
        # Ray kills a dead worker's process group.
        return subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, start_new_session=True)

    def close(self) -> None:
        """Lets another process read the pipe."""
        for descriptor in (*self.writers, self._reader, self._lock):
            os.close(descriptor)
