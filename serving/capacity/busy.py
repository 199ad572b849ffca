"""Measures event loop utilization and request queueing time.

The loop handles one request at a time. While it is blocked by a long request, other requests use up
their deadlines in socket buffers, and finished responses are not sent.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from heapq import heappop, heappush
from itertools import count
from math import inf
from time import perf_counter_ns, process_time_ns
from typing import Any

from tondo.serving.operating_system import run_queue_wait_ns, socket_wait_ms

ARRIVAL_KEY = "tondo.came"
"""The key in an ASGI scope for the arrival time of the request (``perf_counter_ns``)."""
_LONG_REQUEST_NS = 1_000_000
_RECENT_NS = 5_000_000
_MIN_IDLE_SHARE = 0.1
"""Less idle time than this is just the gaps between the packets of a fast upload."""


class BusyLoop:
    """Tracks the event loop's load with minimal overhead.

    ``answering`` is the total time (ns) spent serving requests. ``refused`` is the estimated time
    that rejected requests would have taken. ``model_queue_ns`` is the total time that requests
    waited in model batch queues, and ``model_busy_ns`` the time that those batches ran.
    """

    def __init__(self) -> None:
        self._busy_until = self._max_wait_ns = 0
        self.answering = self.refused = 0
        self.model_queue_ns = self.model_busy_ns = 0
        self.lag_ns = 0  # the total time during which requests waited for the loop
        self.cpu_wait_ns = 0  # the total time that the threads of long requests waited for a core
        self.is_stuck = False
        self._waiting: list[tuple[int, int, int, float, asyncio.Future[None]]] = []
        self._arrivals = count()

    @contextmanager
    def working_beside(self) -> Iterator[None]:
        """Counts a thread's wait for a core as work, so that a starved replica looks busy."""
        before_ns = run_queue_wait_ns()
        try:
            yield
        finally:
            wait_ns = max(run_queue_wait_ns() - before_ns, 0)
            self.cpu_wait_ns += wait_ns

    def record_work(self, start_ns: int, end_ns: int) -> None:
        """Records the start and end time (ns) of a request that the loop processed."""
        self.answering += end_ns - start_ns
        if end_ns - start_ns > _LONG_REQUEST_NS:
            self._busy_until = end_ns
            if not self.is_stuck:
                self.is_stuck = True
                asyncio.get_running_loop().call_soon(self._resume)

    async def wait_until_unblocked(self, tier: int = 0, patience_ns: float = inf) -> None:
        """Waits until the response to a long request has been sent. Tier 1 goes first."""
        if self.is_stuck:
            turn = asyncio.get_running_loop().create_future()
            waiter = tier, next(self._arrivals), perf_counter_ns(), patience_ns, turn
            heappush(self._waiting, waiter)
            await turn

    def overdue_wait_ns(self) -> int:
        """Returns the longest wait of those that have run out of patience, or 0."""
        now = perf_counter_ns()
        return max(
            (now - start for _, _, start, patience, _ in self._waiting if now - start > patience),
            default=0,
        )

    def came(self, connection: Any, now: int) -> int:
        """Returns the arrival time (ns) of a request that was just read from a socket.

        The kernel is queried only if the loop was recently blocked. Otherwise, the wait is
        negligible and ``now`` is returned.
        """
        if now - self._busy_until > _RECENT_NS:
            return now
        wait_ns = socket_wait_ms(connection) * 1_000_000
        self._max_wait_ns = max(self._max_wait_ns, wait_ns)
        return now - wait_ns

    def take_max_wait(self) -> int:
        """Returns and resets the longest time (ns) that a request waited in its socket."""
        max_wait_ns, self._max_wait_ns = self._max_wait_ns, 0
        return max_wait_ns

    def _resume(self) -> None:
        """Lets one request run in the next turn. New ones queue up until nobody is left."""
        self.is_stuck = bool(self._waiting)
        if self.is_stuck:
            if not (turn := heappop(self._waiting)[-1]).cancelled():
                turn.set_result(None)
            loop = asyncio.get_running_loop()
            loop.call_soon(loop.call_soon, self._resume)  # its response leaves a turn later


BUSY_LOOP = BusyLoop()
"""The event loop of this process."""


LoadSample = Sequence[int]
"""A load sample in ns: (wall time, CPU demand, time serving requests, rejected work)."""


def utilization(before: LoadSample, after: LoadSample) -> float:
    """Returns a process's utilization between two samples.

    Busy time is the greater of CPU time and time spent serving requests, plus the estimated
    cost of rejected requests.
    """
    elapsed_ns, cpu_ns, serving_ns, rejected_ns = (
        b - a for a, b in zip(before, after, strict=True)
    )
    return (max(cpu_ns, serving_ns) + rejected_ns) / elapsed_ns if elapsed_ns > 0 else 0.0


def sample_load() -> LoadSample:
    """Returns a load sample for this process."""
    cpu_ns = process_time_ns() + BUSY_LOOP.cpu_wait_ns
    return perf_counter_ns(), cpu_ns, BUSY_LOOP.answering, BUSY_LOOP.refused


class UtilizationMeter:
    """Measures process utilization between calls. Each caller needs its own instance."""

    def __init__(self, take_sample: Callable[[], LoadSample] = sample_load) -> None:
        self._take_sample = take_sample
        self._last_sample = take_sample()

    def __call__(self) -> float:
        """Returns the utilization as a fraction of one core."""
        previous_sample, self._last_sample = self._last_sample, self._take_sample()
        return utilization(previous_sample, self._last_sample)


class IdleTimer:
    """Tells a slow upload from a busy replica: only the former leaves the loop with nothing to do.

    Arrival times cannot tell, because a replica that does not read also holds up the sender.
    """

    __slots__ = ("_busy_ns", "_start_ns")

    def __init__(self) -> None:
        self._start_ns, self._busy_ns = perf_counter_ns(), self._read_busy_ns()

    def has_waited(self, since_ns: int) -> bool:
        """Whether the loop was idle for a real part of the time since ``since_ns``, if known."""
        busy_ns = max(b - a for a, b in zip(self._busy_ns, self._read_busy_ns(), strict=True))
        now_ns = perf_counter_ns()
        idle_ns = now_ns - self._start_ns - busy_ns
        return idle_ns > _MIN_IDLE_SHARE * (now_ns - (since_ns or self._start_ns))

    @staticmethod
    def _read_busy_ns() -> tuple[int, int]:
        return process_time_ns() + run_queue_wait_ns(), BUSY_LOOP.answering
