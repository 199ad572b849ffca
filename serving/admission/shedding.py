"""Load shedding: rejects the lowest-priority requests first under overload.

Each tier has two priority ranks, so that models exceeding their fair share of time are shed first.
A single cutoff determines which ranks are admitted, so a request is never shed while a
lower-priority request is admitted. The rank at the cutoff gets the capacity that is left.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from tondo.features.durations import MILLISECOND, SECOND
from tondo.serving.inputs.policy import TIERS

_PERIOD_S = 0.01


class LoopLag:
    """Reports event loop lag (µs) to ``on_lag`` while requests are arriving.

    Lag is a timer's delay, capped at the loop's CPU time. The cap excludes delays caused by other
    processes, which shedding requests would not fix. ``on_lag`` returns whether to measure again
    even if no more requests arrive.
    """

    __slots__ = ("_cpu_start", "_due_at", "_on_lag", "is_watching")

    def __init__(self, on_lag: Callable[[int], bool]) -> None:
        self._on_lag = on_lag
        self._due_at = self._cpu_start = 0.0
        self.is_watching = False

    def schedule_measurement(self) -> None:
        """Schedules one lag measurement in 10 ms."""
        self._start_timer(asyncio.get_running_loop())

    def _start_timer(self, loop: asyncio.AbstractEventLoop) -> None:
        self.is_watching = True
        self._due_at, self._cpu_start = loop.time() + _PERIOD_S, time.thread_time()
        loop.call_at(self._due_at, self._measure, loop)

    def _measure(self, loop: asyncio.AbstractEventLoop) -> None:
        self.is_watching = False
        lag_s, cpu_s = loop.time() - self._due_at, time.thread_time() - self._cpu_start
        if self._on_lag(int(max(min(lag_s, cpu_s), 0.0) * SECOND)):
            self._start_timer(loop)


RANK_COUNT = 2 * len(TIERS)
TARGET_DELAY = 20 * MILLISECOND
_INTERVAL = 100 * MILLISECOND
_REOPEN_INTERVAL = 250 * MILLISECOND


def priority_rank(tier: int, is_over_share: bool) -> int:
    """Returns a request's priority rank. Rank 0 is shed last."""
    return 2 * (tier - 1) + is_over_share


class Shedding:
    """Decides which priority ranks to admit, based on queueing delay. Times are in µs.

    One more rank is shed after each 100 ms interval in which every request waited over 20 ms, so a
    single pause has no effect. One rank is readmitted after each 250 ms without overload. Rank 0 is
    never shed: its requests are rejected only if they would miss their deadline.
    """

    def __init__(self) -> None:
        self.wait = 0
        self.is_calm = True
        self._open_ranks = RANK_COUNT
        self._closed_at = 0
        self._min_wait = 0
        self._interval_end = 0

    def record_wait(self, wait: int, now: int, queue_wait: int = 0) -> None:
        """Records the delay of all requests, and that of the costly ones in their own queue.

        Records may pause only after a short delay.
        """
        self.wait, wait = wait, max(wait, queue_wait)
        if now < self._interval_end - _INTERVAL:  # the clock was set back
            self._min_wait, self._interval_end = wait, now + _INTERVAL
            return
        self._min_wait = min(self._min_wait, wait)
        if now >= self._interval_end:
            if self._min_wait > TARGET_DELAY:
                self.close(self.open(now) - 1, now)
            self._min_wait, self._interval_end = wait, now + _INTERVAL

    def open(self, now: int) -> int:
        """Returns the number of ranks that are currently admitted."""
        if self.is_calm:
            return RANK_COUNT
        self._closed_at = min(self._closed_at, now)  # the clock may have been set back
        open_ranks = self._open_ranks + (now - self._closed_at) // _REOPEN_INTERVAL
        self.is_calm = open_ranks >= RANK_COUNT
        return min(open_ranks, RANK_COUNT)

    def admits(self, rank: int, now: int, waited: int | None = None) -> bool:
        """Whether a request may run, after it has ``waited`` in the queue, if that is known.

        The first rank that is shed loses only its requests that have waited too long. That keeps
        the queue short and the replica busy, where shedding all of them would alternate between a
        long queue and no work.
        """
        open_ranks = self.open(now)
        if rank != open_ranks or waited is None:
            return rank < open_ranks
        if waited > TARGET_DELAY:
            self.close(rank, now)
        return waited <= TARGET_DELAY

    def close(self, rank: int, now: int) -> None:
        """Temporarily sheds this rank and all lower-priority ranks."""
        self._open_ranks = max(min(rank, self.open(now)), 1)
        self._closed_at, self.is_calm = now, False

    def time_until_open(self, rank: int, now: int) -> int:
        """Returns the time (µs) until a rank is admitted again, assuming no further overload."""
        return max(self._closed_at + (rank + 1 - self._open_ranks) * _REOPEN_INTERVAL - now, 0)
