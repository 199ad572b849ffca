"""Kills a loop at each moment at which it changes something."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


class Killed(BaseException):
    """The end of the process, which no handler of errors sees."""


class Deadly:
    """Counts everything that changes something, and kills the loop at one of these moments."""

    def __init__(self, at: int) -> None:
        self.left = at

    def around(self, work: Callable[..., Any]) -> Callable[..., Any]:
        """Work before and after which the loop may die."""

        def done(*given: Any, **named: Any) -> Any:
            self._look()
            answer = work(*given, **named)
            self._look()
            return answer

        return done

    def _look(self) -> None:
        self.left -= 1
        if self.left == 0:
            raise Killed
