"""Runs background work on CPU time that nothing else wants.

A lower priority is not enough on Linux: a request that wakes up still waits until the background
thread's time slice ends. Threads in the idle class are preempted at once, but they can starve.
"""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from tondo.features.durations import MINUTE, SECOND
from tondo.features.system.clock import Clock
from tondo.features.system.operating_system import enter_idle_class

_STARVED_US = SECOND // 4
_RETRY_AFTER_US = MINUTE


class IdleWorker:
    """Advances iterators in an idle thread, or in the caller's for a minute after that starved."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._thread = ThreadPoolExecutor(1, "tondo:idle", enter_idle_class)
        self._paused_until = 0
        self._is_warm = False

    def iterate[T](self, steps: Iterator[T]) -> Iterator[T]:
        """Yields the items of ``steps``. Each must take only milliseconds, and not be None."""
        if not self._is_warm:  # the first steps import libraries, which takes too long
            self._is_warm = True
            yield from steps
        while (started_at := self._clock.now()) >= self._paused_until:
            try:
                step = self._thread.submit(lambda: next(steps, None))
            except RuntimeError:  # the process is exiting; that must not look like a failed step
                break
            if (item := step.result()) is None:
                return
            if self._clock.now() - started_at > _STARVED_US:
                self.pause()
            yield item
        yield from steps

    def pause(self) -> None:
        """Uses the caller's own priority for a minute, for example because someone is waiting."""
        self._paused_until = self._clock.now() + _RETRY_AFTER_US
