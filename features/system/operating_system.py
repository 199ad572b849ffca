"""The calls of the feature store that differ between Linux and macOS."""

from __future__ import annotations

import ctypes
import os
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import IO

_PR_SET_THP_DISABLE = 41
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3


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
    except OSError, IndexError:
        return 0.0


def release_memory() -> None:
    """Releases freed heap memory to the OS. Does nothing without glibc."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)


def limit_memory_per_thread() -> None:
    """Stops the allocators from keeping tens of megabytes for each thread that once needed them.

    Arrow would take huge pages, and glibc would raise its thresholds after freeing a large block.
    """
    libc = ctypes.CDLL(None)
    if hasattr(libc, "prctl"):
        libc.prctl(_PR_SET_THP_DISABLE, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    if hasattr(libc, "mallopt"):
        libc.mallopt(_M_MMAP_THRESHOLD, 1 << 20)
        libc.mallopt(_M_TRIM_THRESHOLD, 2 << 20)
