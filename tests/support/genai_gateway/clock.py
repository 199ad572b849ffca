"""A clock that tests advance."""

from __future__ import annotations

import asyncio

from tondo.genai_gateway.clock import SECOND, Clock


class ManualClock(Clock):
    """A fake clock for tests. Time passes only when ``wait`` or ``advance`` is called."""

    def __init__(self, start: int = 1_700_000_000 * SECOND) -> None:
        self.time = start
        self.waits: list[float] = []

    def now(self) -> int:
        return self.time

    async def wait(self, seconds: float) -> None:
        """Advances the clock without sleeping, then yields to the event loop."""
        self.waits.append(seconds)
        self.advance(seconds)
        await asyncio.sleep(0)

    def advance(self, seconds: float) -> None:
        """Advances the clock."""
        self.time += round(seconds * SECOND)
