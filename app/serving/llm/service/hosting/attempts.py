"""Runs the slow parts of reconciling in the background, and spaces out their retries."""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable
from dataclasses import dataclass

from tondo.features.durations import MINUTE
from tondo.features.system.clock import Clock
from tondo.genai_gateway.errors import GatewayError

RETRY_DELAY = MINUTE


@dataclass(frozen=True, slots=True)
class Outcome:
    """The value or the error of an attempt that ended at a time (UTC µs)."""

    at: int
    value: str = ""
    error: GatewayError | None = None


class Attempts:
    """Work by key. An attempt is forgotten once a round has not asked for it."""

    def __init__(self, clock: Clock, wake: Callable[[], None]) -> None:
        self._clock, self._wake = clock, wake
        self._outcomes: dict[Hashable, Outcome] = {}
        self._running: set[Hashable] = set()
        self._asked: set[Hashable] = set()

    def outcome(self, key: Hashable, work: Callable[[], str | None]) -> Outcome | None:
        """Returns the last outcome, if there is one. Starts the work unless it has succeeded."""
        self._asked.add(key)
        if key not in self._running:
            last = self._outcomes.get(key)
            if last is None or (last.error and self._clock.now() - last.at > RETRY_DELAY):
                self._running.add(key)
                threading.Thread(target=self._run, args=(key, work), daemon=True).start()
        return self._outcomes.get(key)

    def end_round(self) -> None:
        """Forgets the outcomes that nobody has asked for since the last call."""
        for key in self._outcomes.copy().keys() - self._asked:
            del self._outcomes[key]
        self._asked = set()

    def _run(self, key: Hashable, work: Callable[[], str | None]) -> None:
        value, failure = "", None
        try:
            value = work() or ""
        except GatewayError as error:
            failure = error
        except Exception as error:
            failure = GatewayError(f"{type(error).__name__}: {error}")
        self._outcomes[key] = Outcome(self._clock.now(), value, failure)
        self._running.discard(key)
        self._wake()
