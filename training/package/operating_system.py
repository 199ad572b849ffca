"""The calls of training and model packages that differ between Linux and macOS."""

from __future__ import annotations

import ctypes
import os
import resource
import sys
from contextlib import suppress
from pathlib import Path

CAN_FORK = sys.platform == "linux"
"""Whether a forked process can go on without exec. The libraries of macOS do not allow it."""


def limit_resources(memory_bytes: int, cpu_seconds: int) -> None:
    """Limits this process's memory and CPU time, and turns off core dumps.

    macOS refuses a memory limit below the hundreds of gigabytes that every process reserves there.
    """
    with suppress(ValueError):
        _lower_limit(resource.RLIMIT_DATA, memory_bytes)
    _lower_limit(resource.RLIMIT_CPU, cpu_seconds)
    _lower_limit(resource.RLIMIT_CORE, 0)


def _lower_limit(kind: int, limit: int) -> None:
    hard_limit = resource.getrlimit(kind)[1]
    soft_limit = limit if hard_limit == resource.RLIM_INFINITY else min(limit, hard_limit)
    resource.setrlimit(kind, (soft_limit, hard_limit))


def usable_memory_bytes() -> int:
    """Returns the machine's memory, capped by the container's limit."""
    total_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    with suppress(OSError, ValueError):  # there may be no container, or no limit
        return min(total_bytes, int(Path("/sys/fs/cgroup/memory.max").read_text()))
    return total_bytes


def preload_library(path: Path, mode: int) -> None:
    """Loads a Linux shared library without holding the GIL."""
    if sys.platform == "linux":
        dlopen = ctypes.CDLL(None).dlopen
        dlopen.restype, dlopen.argtypes = ctypes.c_void_p, (ctypes.c_char_p, ctypes.c_int)
        dlopen(bytes(path), os.RTLD_NOW | mode)
