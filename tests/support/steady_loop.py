"""An event loop for tests of timeouts, whose result must not depend on how busy the machine is.

Its clock runs only while the loop is idle, and never past the next timer. So neither slow code
nor a stalled process can make a timeout fire before an answer that was due earlier. This holds
if the client and the server both run on this loop.
"""

from __future__ import annotations

import asyncio
import selectors
import time


class _IdleTimeSelector(selectors.DefaultSelector):
    idle_seconds = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if ready := super().select(0):
            return ready
        start = time.monotonic()
        ready = super().select(timeout)
        waited = time.monotonic() - start
        self.idle_seconds += waited if timeout is None else min(waited, timeout)
        return ready


class SteadyLoop(asyncio.SelectorEventLoop):
    """Counts only the time that it spends waiting."""

    def __init__(self) -> None:
        self._stopwatch = _IdleTimeSelector()
        super().__init__(self._stopwatch)

    def time(self) -> float:
        """The seconds that the loop has been idle."""
        return self._stopwatch.idle_seconds
