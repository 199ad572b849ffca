"""A manually controlled clock for tests."""

from __future__ import annotations

from tondo.features.system.clock import Clock


class ManualClock(Clock):
    """A fake clock controlled by ``advance`` and ``set``. Timestamps are UTC microseconds."""

    def __init__(self, now: int = 1_383_264_000_000_000) -> None:
        self._now = now

    def now(self) -> int:
        return self._now

    def advance(self, micros: int) -> int:
        """Moves the clock forward (or back, if negative) and returns the new time."""
        self._now += micros
        return self._now

    def set(self, now: int) -> None:
        """Sets the time."""
        self._now = now
