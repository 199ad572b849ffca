"""Helpers for tests of streams: interfaces that can simulate a crash at any call."""

from __future__ import annotations

from typing import Any


class Crash(BaseException):
    """Simulates the death of the process; code that handles errors does not catch it."""


class Fuse:
    """Raises Crash once, after so many calls have begun or returned; ``burnt`` counts them.

    With ``after=None`` it only counts.
    """

    def __init__(self, after: int | None = None) -> None:
        self.burnt = 0
        self._after = after

    def burn(self) -> None:
        """Counts one step, and raises Crash at the last one."""
        self.burnt += 1
        if self._after is not None and self.burnt > self._after:
            self._after = None
            raise Crash

    def guard(self, port: Any) -> Any:
        """The port, with a step before and after each call of its methods."""
        return _Guarded(port, self)


class _Guarded:
    def __init__(self, port: Any, fuse: Fuse) -> None:
        self._port, self._fuse = port, fuse

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._port, name)
        if not callable(found):
            return found

        def call(*arguments: Any, **named: Any) -> Any:
            self._fuse.burn()
            answer = found(*arguments, **named)
            self._fuse.burn()
            return answer

        return call
