"""Request deadlines and stream idle timeouts."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable

from tondo.genai_gateway.errors import UpstreamTimedOut
from tondo.genai_gateway.events import Event, Stream


class UpstreamDeadline:
    """The overall deadline for a request, including retries."""

    def __init__(self, total_s: float) -> None:
        self._loop = asyncio.get_running_loop()
        self.end = self._loop.time() + total_s
        self._total_s = total_s

    @property
    def remaining_s(self) -> float:
        """Seconds until the deadline."""
        return self.end - self._loop.time()

    async def wait_for[T](self, call: Awaitable[T], seconds: float, description: str) -> T:
        """Awaits ``call``. Raises UpstreamTimedOut if ``seconds`` or the deadline is exceeded."""
        remaining_s = self.remaining_s
        try:
            async with asyncio.timeout(min(seconds, remaining_s)):
                return await call
        except TimeoutError:
            raise self.late(seconds, remaining_s, description) from None

    def late(self, seconds: float, remaining_s: float, description: str) -> UpstreamTimedOut:
        """Builds the error for an operation that timed out.

        ``seconds`` is the operation's timeout, and ``remaining_s`` is the time that remained until
        the deadline when it started. The error is not retryable if the deadline was reached.
        """
        # Allow 10 ms of tolerance, because the two values are measured at slightly different times.
        if remaining_s <= seconds + 0.01:
            description = f"the upstream did not finish within {self._total_s:g} s"
            return UpstreamTimedOut(description, retryable=False)
        return UpstreamTimedOut(f"the upstream timed out: waited {seconds:g} s {description}")


class IdleTimeout:
    """Applies a timeout to each wait for a stream event or heartbeat.

    One timer serves the whole stream. When it fires, it checks how long the current wait has
    lasted. A timer per token would cost as much as reading the token.
    """

    def __init__(self, seconds: float, deadline: UpstreamDeadline, description: str) -> None:
        self._timeout_s = seconds
        self._description = description
        self._deadline = deadline
        self._loop = asyncio.get_running_loop()
        self._waiting_task: asyncio.Task[object] | None = None
        self._wait_started_at = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._timeout_error: UpstreamTimedOut | None = None

    async def next(self, stream: Stream) -> list[Event]:
        """Waits for the stream's next batch of events.

        Raises UpstreamTimedOut on timeout, and StopAsyncIteration at the end of the stream.
        """
        task = asyncio.current_task(self._loop)
        assert task is not None
        prior_cancellations = task.cancelling()
        self._wait_started_at, self._waiting_task = self._loop.time(), task
        if self._timer is None:
            self._timer = self._loop.call_at(self._due(), self._on_timer)
        try:
            return await anext(stream)
        except asyncio.CancelledError:
            # The timer cancelled the task, unless there was another request to cancel it.
            if self._timeout_error is not None and task.uncancel() <= prior_cancellations:
                raise self._timeout_error from None
            raise
        finally:
            self._waiting_task = None

    def close(self) -> None:
        """Cancels the timer."""
        if self._timer is not None:
            self._timer.cancel()

    def _due(self) -> float:
        return min(self._wait_started_at + self._timeout_s, self._deadline.end)

    def _on_timer(self) -> None:
        self._timer = None
        if self._waiting_task is None:
            return
        expires_at = self._due()
        if self._loop.time() < expires_at:
            self._timer = self._loop.call_at(expires_at, self._on_timer)
            return
        remaining_s = self._deadline.end - self._wait_started_at
        self._timeout_error = self._deadline.late(self._timeout_s, remaining_s, self._description)
        self._waiting_task.cancel()
