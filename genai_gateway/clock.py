"""An injectable clock, so that tests can control time."""

from __future__ import annotations

import asyncio
import time
from typing import Protocol

SECOND = 1_000_000
MINUTE = 60 * SECOND


class Clock(Protocol):
    """Reads the time and waits."""

    def now(self) -> int:
        """Microseconds since 1970, UTC."""
        ...

    async def wait(self, seconds: float) -> None:
        """Waits for a number of seconds."""
        ...


class SystemClock(Clock):
    """The system clock."""

    def now(self) -> int:
        return time.time_ns() // 1_000

    async def wait(self, seconds: float) -> None:
        # Loop, because timers can fire a millisecond early.
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            await asyncio.sleep(left)


class ManualClock(Clock):
    """A clock for tests, which only ``wait`` and ``advance`` move."""

    def __init__(self, start: int = 1_700_000_000 * SECOND) -> None:
        self.time = start
        self.waits: list[float] = []

    def now(self) -> int:
        return self.time

    async def wait(self, seconds: float) -> None:
        """Advances the clock at once, and yields to the event loop."""
        self.waits.append(seconds)
        self.advance(seconds)
        await asyncio.sleep(0)

    def advance(self, seconds: float) -> None:
        """Advances the clock."""
        self.time += round(seconds * SECOND)
