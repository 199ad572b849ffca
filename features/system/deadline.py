"""The deadline of the current request, checked wherever the request might wait.

It is set once and kept in the request's context (``contextvars``), so no method between the HTTP
layer and a store has to pass it on. Without a deadline, there is no time limit.
"""

from __future__ import annotations

from contextvars import ContextVar

from tondo.features.durations import FOREVER
from tondo.features.errors import DeadlinePassed
from tondo.features.system.clock import Clock


class Deadline:
    """A request deadline that expires at ``until`` (epoch microseconds)."""

    __slots__ = ("_clock", "until")

    def __init__(self, clock: Clock, until: int) -> None:
        self._clock = clock
        self.until = until

    def left(self) -> int:
        """Returns the remaining time in µs, or 0 if the deadline has passed."""
        return max(self.until - self._clock.now(), 0)

    def check(self) -> None:
        """Raises DeadlinePassed after the deadline."""
        if self._clock.now() >= self.until:
            raise DeadlinePassed(
                "the request's deadline passed before its response was ready",
                "Increase the timeout, or send fewer rows per request.",
            )

    def detached(self) -> Deadline:
        """Returns the same deadline without the request's callbacks."""
        return self if self is NO_DEADLINE else Deadline(self._clock, self.until)

    def charge(self, work_ns: int) -> None:
        """Records work that was done for the request while it was suspended."""

    def exclude_wait(self, wait_ns: int) -> None:
        """Records that the request's thread has waited, which does not count as work."""

    def on_suspend(self) -> None:
        """Called when the request starts to wait and leaves the event loop to others."""

    def on_resume(self) -> None:
        """Called when a suspended request continues."""


class _NoDeadline(Deadline):
    __slots__ = ()

    def __init__(self) -> None:
        self.until = FOREVER

    def left(self) -> int:
        return FOREVER

    def check(self) -> None:
        return


NO_DEADLINE = _NoDeadline()
_CURRENT_DEADLINE: ContextVar[Deadline] = ContextVar("tondo_deadline", default=NO_DEADLINE)

current_deadline = _CURRENT_DEADLINE.get
"""Returns the deadline of the current context."""
set_deadline = _CURRENT_DEADLINE.set
"""Sets the deadline of the current context."""
