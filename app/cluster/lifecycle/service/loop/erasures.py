"""Starts a background job for erasure requests that no process is working on."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from tondo.app.errors import Conflict, Unavailable
from tondo.app.installation.home import Home
from tondo.app.installation.pending_erasures import RESUME_HINT, PendingErasureCache, runner_lock
from tondo.app.retries import backoff_delay
from tondo.features.durations import MINUTE
from tondo.features.system.clock import Clock


class ErasureScheduler:
    """A periodic task. It raises Unavailable while a request keeps failing, to cause an alert."""

    def __init__(self, home: Home, clock: Clock, start_job: Callable[[], bool]) -> None:
        self._home, self._clock, self._start_job = home, clock, start_job
        self._cache = PendingErasureCache(home)

    def __call__(self) -> bool:
        """Starts the job if a request is due. Returns whether it did."""
        pending, has_started = self._cache.get(), False
        due_times = [
            request.failed_at + backoff_delay(request.failures - 1, MINUTE, 30 * MINUTE)
            if request.error
            else 0
            for request in pending.requests.values()
        ]
        is_paused = pending.paused_workers or pending.paused_topics
        if is_paused or any(time <= self._clock.now() for time in due_times):
            with suppress(Conflict), runner_lock(self._home):
                has_started = self._start_job()
        for request in pending.requests.values():
            if request.failures:  # the error is left out, because it may contain a key
                raise Unavailable(f"erasure {request.id} has failed", RESUME_HINT)
        return has_started
