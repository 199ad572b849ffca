"""Runs a command in a subprocess, and kills it if it exceeds a limit."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import psutil

from tondo.features.durations import SECOND, duration
from tondo.features.system.child_process import ChildProcess, with_tondo_on_path
from tondo.features.system.process_tree import tree_resident_bytes

_POLL_INTERVAL_S = 0.2


def run_with_limits(
    command: Sequence[str],
    log_path: Path,
    time_limit: int = 0,
    memory_limit: int = 0,
    on_poll: Callable[[], None] = lambda: None,
) -> tuple[int, str]:
    """Runs a command; returns its exit status and the exceeded limit, or "" if none.

    ``time_limit`` is in µs. ``memory_limit`` is in bytes and includes child processes. 0 means no
    limit. The subprocess is killed if the caller is interrupted.
    """
    start_time = time.monotonic()
    # A step is part of a training, and gets the same environment.
    with (
        log_path.open("wb") as log,
        ChildProcess(command, with_tondo_on_path(os.environ), stdout=log, stderr=log) as process,
    ):
        while True:
            with suppress(subprocess.TimeoutExpired):
                return process.wait(_POLL_INTERVAL_S), ""
            on_poll()
            if time_limit and time.monotonic() - start_time > time_limit / SECOND:
                return 1, f"exceeded its time limit of {duration(time_limit)}"
            if memory_limit and tree_resident_bytes(psutil.Process(process.pid)) > memory_limit:
                return 1, f"exceeded its memory limit of {memory_limit / 1e9:g} GB"
