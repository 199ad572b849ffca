"""An injectable clock, so that tests can control time."""

from __future__ import annotations

import asyncio
import time
from typing import Protocol

SECOND = 1_000_000
MINUTE = 60 * SECOND


class Clock(Protocol):
    """An interface for reading the current time and sleeping."""

    def now(self) -> int:
        """Returns the current time in microseconds since the Unix epoch."""
        ...

    async def wait(self, seconds: float) -> None:
        """Sleeps for ``seconds``."""
        ...


class SystemClock(Clock):
    """The system clock."""

    def now(self) -> int:
        return time.time_ns() // 1_000

    async def wait(self, seconds: float) -> None:
        # Loop, because timers can fire a millisecond early.
        deadline = time.monotonic() + seconds
        while (remaining := deadline - time.monotonic()) > 0:
            await asyncio.sleep(remaining)
