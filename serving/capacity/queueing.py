"""Measures how much requests queue in a replica, for autoscaling.

Waiting for a store is not queueing, because another replica would wait just as long.
"""

from __future__ import annotations

from collections.abc import Callable
from time import perf_counter_ns
from typing import NamedTuple

from tondo.serving.capacity.busy import BUSY_LOOP, BusyLoop

_MAX_LOOP_LAG = 0.25
"""The tolerated fraction of time during which requests wait for the event loop."""
_MAX_MODEL_QUEUE = 0.5
"""The tolerated mean length of the batch queues. An M/D/1 queue has 0.45 at the target load."""
_MAX_PRESSURE = 2.0
"""Keeps one stall from dominating the mean over time and replicas."""


class QueueLoad(NamedTuple):
    """A replica's queueing as a multiple of the tolerated amount, and its batch utilization.

    A model on a GPU or in another process is busy without using the replica's CPU time.
    """

    pressure: float
    model_utilization: float


class QueueMeter:
    """Measures queueing between calls. ``timer`` returns the time in ns."""

    def __init__(
        self, loop: BusyLoop = BUSY_LOOP, timer: Callable[[], int] = perf_counter_ns
    ) -> None:
        self._loop, self._timer = loop, timer
        self._last_sample = self._sample()

    def __call__(self) -> QueueLoad:
        """Returns the load since the previous call."""
        previous_sample, self._last_sample = self._last_sample, self._sample()
        elapsed_ns, lag_ns, queue_ns, busy_ns = (
            new - old for old, new in zip(previous_sample, self._last_sample, strict=True)
        )
        if elapsed_ns <= 0:
            return QueueLoad(0.0, 0.0)
        pressure = max(lag_ns / _MAX_LOOP_LAG, queue_ns / _MAX_MODEL_QUEUE) / elapsed_ns
        return QueueLoad(min(pressure, _MAX_PRESSURE), busy_ns / elapsed_ns)

    def _sample(self) -> tuple[int, ...]:
        loop = self._loop
        return self._timer(), loop.lag_ns, loop.model_queue_ns, loop.model_busy_ns
