"""Throttles flushes while a stream worker has a backlog."""

from __future__ import annotations

import time
from collections.abc import Callable

from tondo.features.durations import SECOND

JOIN_DELAY = SECOND // 5
"""The delay in µs before joining an event, so that other streams' in-flight events can arrive."""


class FlushThrottle:
    """Limits a worker with a backlog to one flush every ``interval_s`` seconds.

    A flush serializes each modified entity once, however many times it changed, so flushing less
    often saves work. A worker without a backlog flushes immediately.
    """

    def __init__(self, interval_s: float, timer: Callable[[], float] = time.monotonic) -> None:
        self._interval_s, self._timer = interval_s, timer
        self._flushed_at = timer()

    def is_due(self, is_behind: bool) -> bool:
        """Returns whether a flush is due. If True, the caller must flush."""
        now = self._timer()
        if is_behind and now - self._flushed_at < self._interval_s:
            return False
        self._flushed_at = now
        return True
