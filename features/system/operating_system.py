"""The calls of the feature store that differ between Linux and macOS."""

from __future__ import annotations

import ctypes
import os
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import IO

_PR_SET_THP_DISABLE = 41


def enter_idle_class() -> None:
    """Lets every other thread preempt the calling one, where the system can do that."""
    if hasattr(os, "sched_setscheduler"):
        with suppress(OSError):  # some sandboxes do not support it
            os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))


def anonymous_file() -> IO[bytes]:
    """Opens a file without a name, in memory if possible."""
    if hasattr(os, "memfd_create"):
        return os.fdopen(os.memfd_create("progress"), "r+b")
    return tempfile.TemporaryFile()


def cpu_delay_s(pid: int) -> float:
    """Returns how long a process has waited for a CPU, or 0 if the system does not say."""
    try:
        return int(Path(f"/proc/{pid}/schedstat").read_bytes().split()[1]) / 1e9
    except (OSError, IndexError):
        return 0.0


def release_memory() -> None:
    """Releases freed heap memory to the OS. Does nothing without glibc."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)


def disable_huge_pages() -> None:
    """Stops Linux from giving this process memory in pages of 2 MiB, however little it uses."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_THP_DISABLE, *map(ctypes.c_ulong, (1, 0, 0, 0)))
