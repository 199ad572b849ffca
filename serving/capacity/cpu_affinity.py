"""Pins replica event loops to CPU cores.

Without pinning, the kernel migrates a loop between cores, leaving it with cold caches. Pinning
increases throughput by about 20%. A loop that waits for its core more than 25% of the time moves to
another core, which also frees cores for training jobs and other containers.

Cores are chosen regardless of load, so a replica may share a busy core for up to ten seconds.
"""

from __future__ import annotations

import asyncio
import random
import socket
from collections.abc import Callable, Iterable

import psutil

from tondo.serving.operating_system import (
    move_other_threads,
    pin_thread,
    pinnable_cores,
    read_siblings,
    run_queue_wait_ns,
    try_claim,
)

_CHECK_INTERVAL_S = 10.0
_MAX_WAIT_FRACTION = 0.25
"""The fraction of time spent in the run queue above which a loop moves to another core."""
_MOVE_PROBABILITY = 0.5
_everywhere: set[int] = set()


def pin_event_loop() -> None:
    """Pins the running event loop to a core that no other loop on this machine has claimed.

    If no core is free, the loop remains unpinned. Threads started from the loop inherit its
    affinity for a few seconds, unless they call ``unpin_thread`` first.
    """
    _everywhere.update(pinnable_cores())
    if _everywhere:
        CorePinner(_everywhere).rebalance()


def unpin_thread() -> None:
    """Lets the calling thread run on all cores of the process."""
    if _everywhere:
        pin_thread(_everywhere)


class FreeCoreMeter:
    """Returns how many of this process's cores were free since the last call.

    Work at a lower priority counts as free, because it gives way to a replica.
    """

    def __init__(self) -> None:
        self._cores = pinnable_cores()
        self._last_times = self._read()

    def __call__(self) -> float:
        """Returns the mean number of free cores."""
        before, self._last_times = self._last_times, self._read()
        pairs = zip(before, self._last_times, strict=False)
        return sum((b[0] - a[0]) / (b[1] - a[1]) if b[1] > a[1] else 1.0 for a, b in pairs)

    def _read(self) -> list[tuple[float, float]]:
        """Returns each core's free and total time."""
        cores = enumerate(psutil.cpu_times(percpu=True))
        own = (times for core, times in cores if core in self._cores or not self._cores)
        return [(times.idle + times.nice, sum(times)) for times in own]


class CorePinner:
    """Pins the calling thread to a core, and moves it if that core is contended.

    An abstract socket, which disappears with its process, marks a core as taken. Containers do not
    see each other's sockets, so two loops can share a core. Each of them then moves with a
    probability of one half (``draw_random``), until only one is left.
    """

    def __init__(
        self,
        cores: Iterable[int],
        read_wait_ns: Callable[[], int] = run_queue_wait_ns,
        name: str = "tondo-core",
        draw_random: Callable[[], float] = random.random,
    ) -> None:
        self._cores, self._name = frozenset(cores), name
        self._read_wait_ns = read_wait_ns
        self._random = draw_random
        self._last_wait_ns = 0
        self._claim: socket.socket | None = None
        self.core: int | None = None

    def rebalance(self) -> None:
        """Claims a core, or moves off a contended one, and checks again after 10 s."""
        wait_ns, previous_ns = self._read_wait_ns(), self._last_wait_ns
        self._last_wait_ns = wait_ns
        is_contended = wait_ns - previous_ns > _MAX_WAIT_FRACTION * _CHECK_INTERVAL_S * 1e9
        if self.core is not None:
            move_other_threads(self.core, self._cores)  # libraries' threads inherit the affinity
        if self.core is None or (is_contended and self._random() < _MOVE_PROBABILITY):
            self._move_to_free_core()
        asyncio.get_running_loop().call_later(_CHECK_INTERVAL_S, self.rebalance)

    def _move_to_free_core(self) -> None:
        for core in _shuffle_cores(self._cores - {self.core}):
            claim = try_claim(f"{self._name}-{core}")
            if claim is not None:
                pin_thread({core})
                if self._claim is not None:
                    self._claim.close()
                self._claim, self.core = claim, core
                return


def _shuffle_cores(cores: Iterable[int]) -> list[int]:
    """Shuffles cores, with second hyperthreads last because they share a core's caches."""
    return sorted(cores, key=lambda core: (read_siblings(core).index(core), random.random()))
