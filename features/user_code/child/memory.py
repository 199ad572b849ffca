"""Enforces the memory limit from inside the process, for allocations that polling would miss."""

from __future__ import annotations

import resource
import sys
from contextlib import suppress

_RESTART_SHARE = 0.75
"""The share of its free memory that a function may retain before its process is replaced."""
_RESERVATION_BYTES = 512 << 20
"""An allowance for address space that is reserved but not used, such as the stacks of threads."""


class MemoryGuard:
    """Watches the memory of this process after its function has loaded. Sizes are in bytes."""

    def __init__(self, limit: int) -> None:
        self._limit, self._page_faults = limit, 0
        self._resident, _, reserved = _read_usage()
        self._restart_above = self._resident + _RESTART_SHARE * (limit - self._resident)
        if reserved:
            _set_soft_limit(resource.RLIMIT_DATA, reserved + limit + _RESERVATION_BYTES)

    def needs_restart(self) -> bool:
        """Returns whether memory is nearly used up. Raises MemoryError if it was ever exceeded."""
        page_faults = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
        if page_faults != self._page_faults:  # memory cannot grow without them
            self._page_faults = page_faults
            self._resident, peak, _ = _read_usage()
            if peak > self._limit:
                raise MemoryError
        return self._resident > self._restart_above


def reset_limits() -> None:
    """Lifts the limits inherited from a validating parent, and turns off core dumps."""
    for kind in (resource.RLIMIT_DATA, resource.RLIMIT_CPU):
        _set_soft_limit(kind, resource.getrlimit(kind)[1])
    _set_soft_limit(resource.RLIMIT_CORE, 0)


def _set_soft_limit(kind: int, value: int) -> None:
    with suppress(ValueError, OSError):
        resource.setrlimit(kind, (value, resource.getrlimit(kind)[1]))


def _read_usage() -> list[int]:
    """Returns the resident, peak and reserved memory. Without /proc, only the peak is known."""
    try:
        with open("/proc/self/status", "rb", buffering=0) as file:
            status = file.read(8_192)
        names = (b"VmRSS:", b"VmHWM:", b"VmData:")
        return [int(status.partition(name)[2].partition(b"kB")[0]) << 10 for name in names]
    except OSError, ValueError:
        # On Linux, this peak would include the parent's.
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (sys.platform == "darwin")
        return [peak, peak, 0]
