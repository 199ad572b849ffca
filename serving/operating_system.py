"""The calls of a replica and its proxy that differ between Linux and macOS."""

from __future__ import annotations

import fcntl
import os
import socket
import struct
import threading
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

_SIBLINGS_PATH = "/sys/devices/system/cpu/cpu{}/topology/thread_siblings_list"
_SCHEDSTAT_PATH = Path("/proc/thread-self/schedstat")
_TCP_INFO_BYTES, _LAST_DATA_RECV_OFFSET = 56, 52


def pinnable_cores() -> set[int]:
    """Returns the calling thread's cores, or none if the system cannot pin threads."""
    return os.sched_getaffinity(0) if hasattr(os, "sched_getaffinity") else set()


def pin_thread(cores: Iterable[int]) -> None:
    """Restricts the calling thread to some of the ``pinnable_cores``."""
    os.sched_setaffinity(0, cores)


def move_other_threads(core: int, cores: Iterable[int]) -> None:
    """Lets the other threads that are pinned to ``core`` run on ``cores``."""
    current_id = threading.get_native_id()
    for thread_id in map(int, os.listdir("/proc/self/task")):
        with suppress(OSError):  # the thread has ended
            if thread_id != current_id and os.sched_getaffinity(thread_id) == {core}:
                os.sched_setaffinity(thread_id, cores)


def enlarge_pipe(pipe: int, size: int) -> int:
    """Enlarges a pipe if the system allows it, and returns its capacity in bytes."""
    if not hasattr(fcntl, "F_SETPIPE_SZ"):
        return 64 * 1024
    with suppress(OSError):
        fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, size)
    return fcntl.fcntl(pipe, fcntl.F_GETPIPE_SZ)


def run_queue_wait_ns() -> int:
    """Returns the calling thread's total run queue wait (ns), or 0 if unavailable."""
    try:
        return int(_SCHEDSTAT_PATH.read_text().split()[1])
    except OSError, IndexError:
        return 0


def read_siblings(core: int) -> list[int]:
    """Returns a core's hyperthread siblings, or ``[core]`` if the topology is unknown."""
    try:
        cpu_list = Path(_SIBLINGS_PATH.format(core)).read_text().strip()
    except OSError:
        return [core]
    siblings: list[int] = []
    for cpu_range in cpu_list.split(","):
        start, _, end = cpu_range.partition("-")
        siblings.extend(range(int(start), int(end or start) + 1))
    return siblings


def try_claim(name: str) -> socket.socket | None:
    """Claims a name on this machine with an abstract socket. Returns None if it is taken."""
    claim = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        claim.bind("\0" + name)
    except OSError:
        claim.close()
        return None
    return claim


def socket_wait_ms(connection: Any) -> int:
    """Returns the approximate time (ms) since a socket last received data, or 0 if unknown."""
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_BYTES)
        (idle_ms,) = struct.unpack_from("=I", info, _LAST_DATA_RECV_OFFSET)
    except AttributeError, OSError, struct.error:  # no TCP, or not Linux
        return 0
    return int(idle_ms)
