"""The clock port: code that depends on the time takes a Clock, which tests can control."""

from __future__ import annotations

import time
from typing import Protocol


class Clock(Protocol):
    """A source of the current time, in UTC microseconds since 1970."""

    def now(self) -> int:
        """The current time, UTC µs."""
        ...


class SystemClock(Clock):
    """The wall clock of this machine."""

    def now(self) -> int:
        return time.time_ns() // 1_000
