"""Tracks when each model's dedicated replicas were last needed, so that they can scale to zero."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from tondo.features.system.clock import Clock


class Demand:
    """The requests on this replica that a model's dedicated replicas serve, or would serve."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._requested_at: dict[str, int] = {}
        self._open_requests = Counter[str]()

    def record(self, model: str) -> None:
        """Records a short request."""
        self._requested_at[model] = self._clock.now()

    @contextmanager
    def hold(self, model: str) -> Iterator[None]:
        """Keeps a model in demand during a request that may be long, such as a stream."""
        self.record(model)
        self._open_requests[model] += 1
        try:
            yield
        finally:
            self._open_requests[model] -= 1
            self.record(model)

    def idle_times(self) -> dict[str, int]:
        """Returns the time (µs) since each model's last request, which no clock skew affects."""
        now = self._clock.now()
        return {
            model: 0 if self._open_requests[model] else max(now - requested_at, 0)
            for model, requested_at in self._requested_at.items()
        }
