"""Load shedding: rejects the lowest-priority requests first under overload.

Each tier has two ranks: models that have used more than their share of the time are refused before
the others. One number says how many ranks are open, so that no request is refused while a less
important one is admitted.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from tondo.features.durations import MILLISECOND, SECOND
from tondo.serving.inputs.policy import TIERS

_PERIOD_S = 0.01


class LoopLag:
    """Calls ``on_lag`` with the lag of the event loop (µs) while there are requests.

    The lag is how late a timer fires, but at most the CPU time that the loop used. On a busy
    machine, timers of idle processes are late as well, but refusing requests would not help.
    ``on_lag`` returns whether to measure again even if no more requests arrive.
    """

    __slots__ = ("_due", "_on_lag", "_used", "is_watching")

    def __init__(self, on_lag: Callable[[int], bool]) -> None:
        self._on_lag = on_lag
        self._due = self._used = 0.0
        self.is_watching = False

    def watch(self) -> None:
        """Schedules one lag measurement in 10 ms."""
        self._arm(asyncio.get_running_loop())

    def _arm(self, loop: asyncio.AbstractEventLoop) -> None:
        self.is_watching = True
        self._due, self._used = loop.time() + _PERIOD_S, time.thread_time()
        loop.call_at(self._due, self._measure, loop)

    def _measure(self, loop: asyncio.AbstractEventLoop) -> None:
        self.is_watching = False
        lag_s, cpu_s = loop.time() - self._due, time.thread_time() - self._used
        if self._on_lag(int(max(min(lag_s, cpu_s), 0.0) * SECOND)):
            self._arm(loop)


RANKS = 2 * len(TIERS)
TARGET = 20 * MILLISECOND
_INTERVAL = 100 * MILLISECOND
_REOPEN_INTERVAL = 250 * MILLISECOND


def rank_of(tier: int, is_over: bool) -> int:
    """Returns a request's priority rank. Rank 0 is shed last."""
    return 2 * (tier - 1) + is_over


class Shedding:
    """Closes a rank for each 100 ms in which every request waited for more than 20 ms.

    A single pause does not count, because requests after it no longer wait. For each 250 ms without
    such an interval, a rank opens again. Rank 0 never closes: its requests are refused only if they
    would be late. Times are in µs.
    """

    def __init__(self) -> None:
        self.wait = 0
        self.is_calm = True
        self._open = RANKS
        self._since = 0
        self._min_wait = 0
        self._ends = 0

    def heard(self, wait: int, now: int) -> None:
        """Records a request's queueing delay (µs)."""
        self.wait = wait
        if not self._ends - _INTERVAL <= now < self._ends + _INTERVAL + wait:
            self._min_wait, self._ends = wait, now + _INTERVAL
            return
        self._min_wait = min(self._min_wait, wait)
        if now >= self._ends:
            if self._min_wait > TARGET:
                self.close(self.open(now) - 1, now)
            self._min_wait, self._ends = wait, now + _INTERVAL

    def open(self, now: int) -> int:
        """Returns the number of ranks that are currently admitted."""
        if self.is_calm:
            return RANKS
        self._since = min(self._since, now)  # the clock may have been set back
        reopened = self._open + (now - self._since) // _REOPEN_INTERVAL
        self.is_calm = reopened >= RANKS
        return min(reopened, RANKS)

    def close(self, rank: int, now: int) -> None:
        """Temporarily sheds this rank and all lower-priority ranks."""
        self._open = max(min(rank, self.open(now)), 1)
        self._since, self.is_calm = now, False

    def time_until_open(self, rank: int, now: int) -> int:
        """Returns the time (µs) until a rank is admitted again, assuming no further overload."""
        return max(self._since + (rank + 1 - self._open) * _REOPEN_INTERVAL - now, 0)
