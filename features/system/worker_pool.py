"""A thread pool that limits how many calls compute, but not how many wait for a slow server."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextvars import copy_context
from functools import partial
from typing import Any

_MAX_THREADS = 32
_STALL_S = 0.05
"""After this long, a worker that waits for a server lets another one compute."""


class _WorkerState(threading.local):
    pool: WorkerPool | None = None


_worker = _WorkerState()


class WorkerPool(ThreadPoolExecutor):
    """Runs ``max_active`` calls at a time, not counting those stalled in ``call_server``."""

    def __init__(self, max_active: int, name: str, initializer: Callable[[], None]) -> None:
        super().__init__(_MAX_THREADS, name, initializer)
        self._free_slots = max_active
        self._next_ticket = self._now_serving = 0
        self._changed = threading.Condition()
        self._io_threads = ThreadPoolExecutor(_MAX_THREADS, f"{name}-io")

    def submit[T](self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        """Schedules a call. Calls start in order."""
        return super().submit(self._run, partial(fn, *args, **kwargs))

    def _run[T](self, function: Callable[[], T]) -> T:
        _worker.pool = self
        with self._changed:
            ticket, self._next_ticket = self._next_ticket, self._next_ticket + 1
            self._changed.wait_for(lambda: self._free_slots > 0 and ticket == self._now_serving)
            self._now_serving += 1
            self._add_slots(-1)
        try:
            return function()
        finally:
            self._add_slots(1)

    def _call_server[T](self, function: Callable[[], T]) -> T:
        future = self._io_threads.submit(copy_context().run, function)
        if not wait([future], _STALL_S).done:
            self._add_slots(1)
            wait([future])
            self._add_slots(-1)  # without queueing again, because the deadline is near
        return future.result()

    def _add_slots(self, count: int) -> None:
        with self._changed:
            self._free_slots += count
            self._changed.notify_all()


def call_server[T](function: Callable[[], T]) -> T:
    """Makes a blocking call. A pool worker gives up its slot while the call is stalled."""
    pool = _worker.pool
    return function() if pool is None else pool._call_server(function)
