"""An injectable clock, so that tests can control time."""

from __future__ import annotations

import time
from typing import Protocol


class Clock(Protocol):
    """A source of the current time, in UTC microseconds since 1970."""

    def now(self) -> int:
        """Returns the current time in microseconds since the Unix epoch."""
        ...


class SystemClock(Clock):
    """The wall clock of this machine."""

    def now(self) -> int:
        return time.time_ns() // 1_000
