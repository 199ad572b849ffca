"""Combines the calls of concurrent requests into batches, which run in threads."""

from __future__ import annotations

import asyncio
import copy
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field

from tondo.features.system import fibers

_HOLD_GROWTH = 4
_RESUMES_PER_ITERATION = 2
"""Callers resume a few at a time, so that a large batch does not hold up other requests."""


@dataclass(slots=True, eq=False)
class _Batch[Item, Result]:
    """Items that run together."""

    loop: asyncio.AbstractEventLoop
    wakeups: deque[asyncio.Future[None]] = field(default_factory=deque)
    items: list[Item] = field(default_factory=list)
    size: int = 0
    waiters: int = 0
    results: Sequence[Result] | Exception | None = None


class Batcher[Item, Result]:
    """Passes the items of concurrent fibers to ``run``, which returns a result for each.

    A batch starts at the end of the current event loop iteration, so a lone caller does not wait
    for company. While a batch runs, the next one collects items for at most ``hold_s``, and then
    starts too, unless ``max_running`` are running. That time grows with each further batch, so a
    stalled server gets few calls. A batch exceeds ``max_size`` only if it has a single item.
    """

    def __init__(
        self,
        run: Callable[[list[Item]], Sequence[Result]],
        executor: Executor,
        *,
        max_size: int,
        max_running: int = 1,
        hold_s: float = 0.0,
    ) -> None:
        self._run = run
        self._executor = executor
        self._max_size = max_size
        self._max_running = max_running
        self._hold_s = hold_s
        self._loop: asyncio.AbstractEventLoop | None = None
        self._queue: deque[_Batch[Item, Result]] = deque()
        self._running = self._resuming = 0
        self._next_start: asyncio.Handle | None = None
        self.waiters = 0

    def call(self, item: Item, size: int, timeout_s: float | None) -> Result:
        """Suspends the current fiber until its item has run. Raises TimeoutError, or as ``run``."""
        batch = self._open_batch(size)
        index = len(batch.items)
        batch.items.append(item)
        batch.size += size
        wakeup: asyncio.Future[None] = batch.loop.create_future()
        batch.wakeups.append(wakeup)
        batch.waiters += 1
        self.waiters += 1
        try:
            fibers.wait(wakeup, timeout_s)
        except TimeoutError:
            if batch.results is None:  # otherwise only the event loop was late
                raise
        finally:
            batch.waiters -= 1
            self.waiters -= 1
        results = batch.results
        assert results is not None
        if isinstance(results, Exception):
            raise _copy_error(results)
        return results[index]

    def _open_batch(self, size: int) -> _Batch[Item, Result]:
        """Returns a queued batch with room for an item of this size."""
        loop = self._loop
        if loop is None or not loop.is_running():
            loop = self._loop = asyncio.get_running_loop()
            self._queue, self._running, self._resuming, self._next_start = deque(), 0, 0, None
        if not self._queue or self._queue[-1].size + size > self._max_size:
            self._queue.append(_Batch(loop))
            if self._next_start is None and not self._resuming:
                self._next_start = (
                    loop.call_later(
                        self._hold_s * _HOLD_GROWTH ** (self._running - 1), self._start_batches
                    )
                    if self._running
                    else loop.call_soon(self._start_batches)
                )
        return self._queue[-1]

    def _start_batches(self) -> None:
        if self._next_start is not None:
            self._next_start.cancel()
            self._next_start = None
        while self._queue and (self._running < self._max_running or not self._queue[0].waiters):
            batch = self._queue.popleft()
            if batch.waiters:
                self._executor.submit(Context().run, self._run_in_thread, batch)
                self._running += 1

    def _run_in_thread(self, batch: _Batch[Item, Result]) -> None:
        try:
            batch.results = self._run(batch.items)
        except Exception as error:
            batch.results = error
        with suppress(RuntimeError):  # the loop was closed
            batch.loop.call_soon_threadsafe(self._finish, batch)

    def _finish(self, batch: _Batch[Item, Result]) -> None:
        self._running -= 1
        self._resuming += 1
        self._resume_callers(batch)

    def _resume_callers(self, batch: _Batch[Item, Result]) -> None:
        for _ in range(min(_RESUMES_PER_ITERATION, len(batch.wakeups))):
            batch.wakeups.popleft().set_result(None)
        if batch.wakeups:
            batch.loop.call_soon(self._resume_callers, batch)
        else:
            self._resuming -= 1
            self._start_batches()


def _copy_error(error: Exception) -> Exception:
    """Copies an error for one waiter. A shared one would collect the tracebacks of all."""
    try:
        return copy.copy(error).with_traceback(error.__traceback__)
    except Exception:  # its constructor takes other arguments than it stores
        return error
