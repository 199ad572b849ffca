"""Outlives HAProxy's manager, to save HAProxy's log and to end HAProxy with its node.

Its arguments are the folder of the log and the id of the node's raylet. The manager writes the id
of each new HAProxy process to its input, which ends when the manager does. It runs on every node,
so it imports nothing else from Tondo.
"""

from __future__ import annotations

import fcntl
import os
import sys
import time
from contextlib import suppress

import psutil

PIPE, LOCK, BACKLOG = "log", "log.lock", "log.backlog"
"""The named pipe, the file that its reader locks, and what was logged while it had no reader."""
_POLL_S = 0.05
_READ_BYTES = 1 << 20


def is_running(process: psutil.Process) -> bool:
    """Whether a process has not ended, even if its parent has not noticed yet."""
    try:
        return bool(process.is_running() and process.status() != psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return False


def _save_log(folder: str) -> None:
    """Empties the pipe into the backlog, unless a new manager reads it."""
    with suppress(OSError), open(os.path.join(folder, LOCK), "rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        pipe = os.open(os.path.join(folder, PIPE), os.O_RDONLY | os.O_NONBLOCK)
        with open(pipe, "rb"), open(os.path.join(folder, BACKLOG), "ab") as backlog:
            backlog.write(os.read(pipe, _READ_BYTES))


def _keep(folder: str, node: psutil.Process) -> None:
    proxies: list[psutil.Process] = []
    for line in sys.stdin:
        with suppress(psutil.NoSuchProcess):
            proxies = [*filter(is_running, proxies), psutil.Process(int(line))]
    while is_running(node) and any(map(is_running, proxies)):
        _save_log(folder)
        time.sleep(_POLL_S)
    for proxy in proxies:
        with suppress(psutil.NoSuchProcess):
            proxy.kill()


if __name__ == "__main__":
    _keep(sys.argv[1], psutil.Process(int(sys.argv[2])))
