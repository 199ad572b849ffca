"""The calls of the gateway that differ between Linux and macOS."""

from __future__ import annotations

import socket
from contextlib import suppress
from pathlib import Path

import psutil

# The server is the first to be killed when memory runs out, and yields the CPU to predictions. When
# the pipe on its standard input closes, as it does if this process dies, its whole group is killed.
# Linux may share the CPU by session first, which is what the autogroup's niceness is for.
SERVER_LAUNCHER = """
{ echo 1000 > /proc/self/oom_score_adj; } 2> /dev/null
{ echo 10 > /proc/self/autogroup; } 2> /dev/null
exec 3<&0
{ read -r _ <&3; kill -9 0; } > /dev/null 2>&1 &
exec nice -n 10 "$@" < /dev/null 3<&-
"""

# TCP keepalive settings: idle time (s), probe interval (s) and probe count. Some platforms do not
# support all of these options.
KEEP_ALIVE_OPTIONS = [
    (getattr(socket, name), value)
    for name, value in (("TCP_KEEPIDLE", 30), ("TCP_KEEPINTVL", 10), ("TCP_KEEPCNT", 3))
    if hasattr(socket, name)
]

_CGROUP = Path("/sys/fs/cgroup")
_CPU_QUOTA_FILES = (["cpu.max"], ["cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"])  # v2 and v1


def available_memory_bytes() -> int:
    """Returns the memory that the machine has left, or the container if that has less."""
    available = psutil.virtual_memory().available
    with suppress(OSError, ValueError, LookupError):  # there may be no container, or no limit
        limit = int((_CGROUP / "memory.max").read_text())
        usage = dict(line.split() for line in (_CGROUP / "memory.stat").read_text().splitlines())
        available = min(available, limit - int(usage["anon"]) - int(usage["shmem"]))
    return available


def usable_core_count() -> int:
    """Returns the physical cores that this process may use, within a container's limit."""
    cores = psutil.cpu_count(logical=False) or 1
    if hasattr(psutil.Process, "cpu_affinity"):
        cores = min(cores, len(psutil.Process().cpu_affinity() or range(cores)))
    for names in _CPU_QUOTA_FILES:
        with suppress(OSError, ValueError):  # without a limit, the quota is "max" or -1
            quota, period = map(int, " ".join((_CGROUP / n).read_text() for n in names).split())
            if quota > 0:
                cores = min(cores, max(quota // period, 1))
    return cores
