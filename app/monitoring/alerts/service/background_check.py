"""Runs periodic checks in background threads, so that a slow check cannot block the caller."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from tondo.app.check_failures import Unknown, to_inconclusive_check
from tondo.app.monitoring.alerts.policy.findings import NO_RESULT_YET
from tondo.app.retries import backoff_delay
from tondo.features.durations import SECOND, duration
from tondo.features.system.clock import Clock

_MAX_THREADS = 3
"""Maximum threads per check. Hung threads cannot be killed and would otherwise pile up."""
_PAUSE_FACTOR = 20
"""Multiplier applied to an attempt's duration to get the delay before the next attempt."""


@dataclass(frozen=True, slots=True)
class CheckTiming:
    """The minimum and maximum pause between attempts, and the timeout of each attempt, in µs."""

    shortest: int
    longest: int
    timeout: int


class BackgroundCheck[T]:
    """Runs a check in a background thread and caches its latest result.

    The result is ``Unknown`` until the first attempt finishes, and after an error or a timeout.
    """

    def __init__(self, check: Callable[[], T], clock: Clock, timing: CheckTiming) -> None:
        self._check, self._clock, self._timing = check, clock, timing
        self.result: T | Unknown = Unknown(why=NO_RESULT_YET)
        self._threads: list[threading.Thread] = []
        self._started_at = self._due = self._failures = self._attempts = self._reported = 0
        self._is_running = False
        self._lock = threading.Lock()

    def start(self) -> threading.Thread | None:
        """Starts the check in a new thread if it is due, and returns that thread."""
        now = self._clock.now()
        with self._lock:
            if self._is_running and now - self._started_at >= self._timing.timeout:
                reason = f"the check did not finish within {duration(self._timing.timeout)}"
                self._record_result(Unknown(why=reason), now)
            self._threads = [thread for thread in self._threads if thread.is_alive()]
            is_early = self._started_at <= now < self._due  # unless the clock was set back
            if self._is_running or is_early or len(self._threads) >= _MAX_THREADS:
                return None
            self._attempts += 1
            thread = threading.Thread(
                target=self._run_attempt, args=(self._attempts,), name="tondo:check", daemon=True
            )
            thread.start()
            self._started_at, self._is_running = now, True
            self._threads.append(thread)
            return thread

    def _run_attempt(self, attempt: int) -> None:
        result: T | Unknown
        try:
            result = self._check()
        except Exception as error:
            result = to_inconclusive_check(error)
        with self._lock:
            if attempt == self._attempts:
                self._record_result(result, self._clock.now())
            elif attempt > self._reported:  # slow, but still the latest result
                self.result = result
            self._reported = max(self._reported, attempt)

    def _record_result(self, result: T | Unknown, now: int) -> None:
        min_pause, max_pause = self._timing.shortest, self._timing.longest
        if isinstance(result, Unknown):
            pause = backoff_delay(self._failures, min_pause, max_pause)
            self._failures += 1
        else:
            pause = min(max(_PAUSE_FACTOR * (now - self._started_at), min_pause), max_pause)
            self._failures = 0
        self.result, self._due, self._is_running = result, now + pause, False


def refresh(*checks: BackgroundCheck[Any], wait: int = SECOND) -> None:
    """Starts the checks that are due, and waits up to ``wait`` µs in total for them."""
    threads = [thread for check in checks if (thread := check.start())]
    deadline = time.monotonic() + wait / SECOND
    for thread in threads:
        thread.join(max(deadline - time.monotonic(), 0))
