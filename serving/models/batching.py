"""Scores the rows of concurrent requests together, without blocking the event loop.

A model runs one batch at a time, and the requests that arrive meanwhile form the next one. No
request waits for others to arrive. Durations are in nanoseconds.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field
from math import inf
from time import perf_counter_ns

import numpy as np

from tondo.features.durations import DAY
from tondo.features.errors import DeadlinePassed
from tondo.features.system import fibers
from tondo.features.system.deadline import Deadline, current_deadline
from tondo.serving.arms.evidence import QUEUED_NS
from tondo.serving.capacity.busy import BUSY_LOOP
from tondo.serving.capacity.cpu_affinity import unpin_thread
from tondo.serving.errors import ModelHung, ModelQueueFull
from tondo.serving.models.model import MatrixScorer
from tondo.training.package.arrays import Floats, Matrix

MAX_QUEUED_REQUESTS = 4_096
"""Only bounds memory. Overload is detected by comparing the backlog with each deadline."""
_MIN_HANG_NS, _HANG_FACTOR = 5e9, 20
"""A batch has hung once it has run both this long and this many times its estimate."""
_MIN_SHARED_CALL_NS = 100_000
"""The cost of a call below which sharing it saves less than suspending a request costs."""
_MAX_LOOP_NS = 1_000_000
"""The longest work that runs on the event loop rather than in a thread."""
_FULL_BATCH_FACTOR = 20
"""A batch that takes this many times the fixed cost of a call gains little by growing."""
_SAFETY_FACTOR = 2
"""Estimates of other requests' work must fit into a deadline this many times."""
_SMOOTHING = 4
_POOL = ThreadPoolExecutor(32, "tondo:batch", initializer=unpin_thread)


@dataclass(frozen=True, slots=True)
class BatchProfile:
    """What a model's calls cost, and whether requests may share one.

    A call takes ``call_ns`` plus ``unit_ns`` for each row or token that ``count_units`` counts.
    """

    call_ns: float
    unit_ns: float
    count_units: Callable[[Matrix], int] = len
    can_merge: bool = True

    @property
    def is_call_cheap(self) -> bool:
        """Whether batching would cost more than it saves."""
        return self.call_ns < _MIN_SHARED_CALL_NS

    def fits_loop(self, units: int) -> bool:
        """Whether a call is short enough to run on the event loop."""
        return self.call_ns + self.unit_ns * units <= _MAX_LOOP_NS


@dataclass(slots=True, eq=False)
class _Request:
    """A queued request. ``is_alone`` means that no other request has delayed it.

    ``errors`` holds at most one error. It is removed when it is raised, because its traceback would
    otherwise form a cycle that keeps an evicted model in memory.
    """

    matrix: Matrix
    units: int
    queued_at: int
    expires_at: int
    deadline: Deadline
    done: asyncio.Future[None]
    is_alone: bool
    started_at: int = 0
    cost_ns: int = 0
    scores: Floats | None = None
    errors: list[Exception] = field(default_factory=list)


class BatchingScorer:
    """Queues a model's requests, and scores them in batches of about ``target_ns`` at most.

    Callers outside a fiber already have their own thread, and call the model directly.
    """

    def __init__(self, runtime: MatrixScorer, profile: BatchProfile, target_ns: float) -> None:
        self.profile = profile
        self._runtime = runtime
        self._target_ns = target_ns
        self._unit_ns = profile.unit_ns  # follows the measured batches
        self._shares_calls = profile.can_merge and not profile.is_call_cheap
        self._loop: asyncio.AbstractEventLoop | None = None
        self._queue: OrderedDict[_Request, None] = OrderedDict()
        self._queued_units = 0
        self._is_busy = False
        self._free_at, self._hung_at = 0.0, inf

    def predict(self, matrix: Matrix) -> Floats:
        """Scores one request's rows.

        Raises ModelQueueFull, ModelHung, DeadlinePassed or the model's error.
        """
        units = self.profile.count_units(matrix)
        if (not self._shares_calls and self.profile.fits_loop(units)) or not fibers.can_wait():
            return self._runtime.predict(matrix)
        request = self._enqueue(matrix, units)
        try:
            fibers.wait(request.done, (request.expires_at - request.queued_at) / 1e9)
        except TimeoutError:
            request.done.cancel()
            if request in self._queue:
                self._dequeue(request)
        self._record_wait(request)
        if request.scores is not None:
            return request.scores
        if request.errors:
            raise request.errors.pop()
        if request.is_alone:
            raise DeadlinePassed(
                "the request's deadline passed while the model was scoring it",
                "Increase the timeout, or send fewer rows per request.",
            )
        raise self._reject(units)

    def _enqueue(self, matrix: Matrix, units: int) -> _Request:
        deadline, now, loop = current_deadline(), perf_counter_ns(), asyncio.get_running_loop()
        deadline.check()
        if loop is not self._loop:  # the previous loop may have closed during a batch
            self._loop, self._queue, self._is_busy = loop, OrderedDict(), False
            self._queued_units, self._free_at, self._hung_at = 0, 0.0, inf
        if now >= self._hung_at:
            for waiter in list(self._queue):  # they may still have time for the fallback
                self._dequeue(waiter).done.set_result(None)
            raise self._reject(units)
        budget_ns = min(deadline.left(), DAY) * 1_000
        # An idle model accepts every request, which also corrects an estimate that is too high.
        if self._is_busy and (
            len(self._queue) >= MAX_QUEUED_REQUESTS
            or _SAFETY_FACTOR * self._backlog_ns(now) + self._estimate_ns(units) > budget_ns
        ):
            raise self._reject(units)
        request = _Request(
            matrix,
            units,
            now,
            now + budget_ns,
            deadline,
            loop.create_future(),
            is_alone=not self._is_busy,
        )
        self._queue[request] = None
        self._queued_units += units
        if not self._is_busy:
            self._is_busy = True
            # Requests that the loop has already read join this batch.
            loop.call_soon(self._start_batch, context=Context())
        return request

    def _dequeue(self, request: _Request) -> _Request:
        del self._queue[request]
        self._queued_units -= request.units
        return request

    def _estimate_ns(self, units: int) -> float:
        return self.profile.call_ns + self._unit_ns * units

    def _backlog_ns(self, now: int) -> float:
        call_count = 0 if self.profile.can_merge else len(self._queue)
        queued_ns = self._unit_ns * self._queued_units
        return max(self._free_at - now, 0) + queued_ns + call_count * self.profile.call_ns

    def _reject(self, units: int) -> ModelHung | ModelQueueFull:
        if perf_counter_ns() >= self._hung_at:
            return ModelHung(
                "the model has stopped responding", "If it does not recover, run: tondo restart"
            )
        BUSY_LOOP.refused += int(self._unit_ns * units)
        return ModelQueueFull(
            "the model has too many queued requests to serve this one in time",
            "Try again after the number of seconds in Retry-After.",
        )

    def _record_wait(self, request: _Request) -> None:
        now = perf_counter_ns()
        queued_ns = (request.started_at or now) - request.queued_at
        BUSY_LOOP.model_queue_ns += queued_ns
        if not request.is_alone:  # the other rows of its batch have delayed it too
            delay_ns = now - request.queued_at - int(self._estimate_ns(request.units))
            QUEUED_NS.set(QUEUED_NS.get() + max(queued_ns, delay_ns))
        current_deadline().charge(request.cost_ns)

    def _start_batch(self) -> None:
        loop, now = asyncio.get_running_loop(), perf_counter_ns()
        batch = self._take_batch(now)
        if not batch:
            self._is_busy = False
            return
        for request in batch:
            request.started_at = now
            request.is_alone &= len(batch) == 1
        units = sum(request.units for request in batch)
        self._free_at = now + self._estimate_ns(units)
        self._hung_at = now + max(_MIN_HANG_NS, _HANG_FACTOR * self._estimate_ns(units))
        if self.profile.fits_loop(units):
            self._finish_batch(batch, _score_batch(self._runtime, batch))
        else:
            _POOL.submit(self._score_in_thread, batch, loop)

    def _take_batch(self, now: int) -> list[_Request]:
        """Takes the oldest requests that fit into the target and into each other's deadlines."""
        batch: list[_Request] = []
        units, limit_ns = 0, 0.0
        while self._queue and (self.profile.can_merge or not batch):
            request = next(iter(self._queue))
            # The deadline ends early if the caller has gone.
            remaining_ns = request.expires_at - now if request.deadline.left() else 0
            if not request.is_alone and self._estimate_ns(request.units) > remaining_ns:
                self._dequeue(request).done.set_result(None)  # without scores, it is rejected
                continue
            if not batch:
                # Once the queue has missed the target, small batches would only make it longer.
                full_batch_ns = _FULL_BATCH_FACTOR * self.profile.call_ns
                limit_ns = max(self._target_ns, min(now - request.queued_at, full_batch_ns))
            units += request.units
            limit_ns = min(limit_ns, remaining_ns / _SAFETY_FACTOR)
            if batch and self._estimate_ns(units) > limit_ns:
                break
            batch.append(self._dequeue(request))
        return batch

    def _score_in_thread(self, batch: Sequence[_Request], loop: asyncio.AbstractEventLoop) -> None:
        elapsed_ns = _score_batch(self._runtime, batch)
        with suppress(RuntimeError):  # the loop was closed
            loop.call_soon_threadsafe(self._finish_batch, batch, elapsed_ns)

    def _finish_batch(self, batch: Sequence[_Request], elapsed_ns: int) -> None:
        BUSY_LOOP.model_busy_ns += elapsed_ns
        units = max(sum(request.units for request in batch), 1)
        if all(request.scores is not None for request in batch):
            self._update_estimate(units, elapsed_ns)
        self._free_at, self._hung_at, self._is_busy = 0.0, inf, bool(self._queue)
        if self._queue:
            asyncio.get_running_loop().call_soon(self._start_batch)
        for request in batch:
            request.cost_ns = elapsed_ns * request.units // units
            if request.done.cancelled():
                request.errors.clear()
            else:
                request.done.set_result(None)

    def _update_estimate(self, units: int, elapsed_ns: int) -> None:
        # The cap keeps one stall of the machine from causing a run of rejections.
        capped_ns = min(elapsed_ns, 2 * self._estimate_ns(units))
        unit_ns = max(capped_ns - self.profile.call_ns, 0) / units
        self._unit_ns += (unit_ns - self._unit_ns) / _SMOOTHING


def _score_batch(runtime: MatrixScorer, batch: Sequence[_Request]) -> int:
    """Gives each request its scores or its own error, and returns the time taken."""
    start_ns = perf_counter_ns()
    if len(batch) == 1:
        try:
            batch[0].scores = runtime.predict(batch[0].matrix)
        except Exception as error:
            batch[0].errors.append(error)
    elif not _score_together(runtime, batch):
        middle = len(batch) // 2  # halving finds a bad request in few calls
        _score_batch(runtime, batch[:middle])
        _score_batch(runtime, batch[middle:])
    return perf_counter_ns() - start_ns


def _score_together(runtime: MatrixScorer, batch: Sequence[_Request]) -> bool:
    """Scores requests in one call, and returns whether that succeeded."""
    try:
        matrix = np.concatenate([request.matrix for request in batch])
        scores = runtime.predict(matrix)
    except Exception:
        return False
    if scores.shape[:1] != matrix.shape[:1]:
        return False
    start = 0
    for request in batch:
        request.scores = scores[start : start + len(request.matrix)]
        start += len(request.matrix)
    return True
