"""The calls of the control plane that differ between Linux and macOS."""

from __future__ import annotations

import resource
import sys
from contextlib import suppress
from pathlib import Path

import psutil

SHARED_MEMORY = Path("/dev/shm")
"""Where Ray keeps its objects on Linux."""
HAPROXY_HINT = "Run: pip install 'ray[serve]'" if sys.platform == "linux" else "Requires Linux."


def volunteer_for_oom_kill() -> None:
    """Asks Linux to kill this process first when memory runs out."""
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")


def try_fix_limit(kind: int, value: int) -> bool:
    """Sets a resource's soft and hard limit. Returns False if the system refuses, or lacks it."""
    try:
        resource.setrlimit(kind, (value, value))
    except ValueError, OSError:
        return False
    return True


def memory_bytes(process: psutil.Process, *, with_share: bool = False) -> int:
    """Returns a process's private memory, or 0 if it has ended.

    ``with_share`` adds its share of shared pages. On macOS only root may read these figures, so
    others get the resident size, which is larger.
    """
    with suppress(psutil.Error):
        info = process.memory_full_info()
        return int(getattr(info, "pss", info.uss) if with_share else info.uss)
    with suppress(psutil.Error):
        return process.memory_info().rss
    return 0
