"""Scores GPU models on their dedicated replicas, whichever replica received the request.

Other replicas get such requests over gRPC, as parts of chains, as fallbacks, and while the
dedicated replicas start. They read the features and log the prediction, and send only the matrix.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextvars import copy_context
from dataclasses import dataclass, replace
from functools import partial
from time import perf_counter_ns

from tondo.features.durations import DAY, MILLISECOND, SECOND
from tondo.features.errors import DeadlinePassed, Unavailable
from tondo.features.system import fibers
from tondo.features.system.deadline import NO_DEADLINE, Deadline, current_deadline, set_deadline
from tondo.features.system.worker_pool import WorkerPool
from tondo.serving.arms.evidence import QUEUED_NS, unqueued_time_ns
from tondo.serving.arms.split import strip_arm_suffix
from tondo.serving.capacity.cpu_affinity import unpin_thread
from tondo.serving.capacity.dedicated_replicas import ReplicaGroup
from tondo.serving.capacity.demand import Demand
from tondo.serving.errors import ForwardQueueFull, ForwardTimeout
from tondo.serving.inputs.policy import Policies, ServingPolicy
from tondo.serving.models.cache import ModelCache, load_within_deadline
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.model import LoadedModel
from tondo.training.package.arrays import Floats, Matrix

MAX_WAITERS = 128
"""The limit per model, so that a cold start leaves half of a replica's connections to others."""
_WAIT_BEFORE_FALLBACK = 0.8
"""The fraction of its remaining time that a request waits if the model has a fallback."""
_REPLY_MARGIN = 20 * MILLISECOND
"""A GPU replica gives up at most this much earlier, so that the sender learns of a slow version."""
_LARGE_MATRIX_BYTES = 32 * 1024
_LARGE_MATRIX_POOL = WorkerPool(2, "tondo:forwarded", unpin_thread)


@dataclass(frozen=True, slots=True)
class ForwardReply:
    """The scores or the error, and the time that the model took, without loading and queueing."""

    result: Floats | Exception
    scoring_ns: int = 0


SendMatrix = Callable[[DesiredModel, Matrix, Callable[[], int]], Awaitable[ForwardReply]]
"""Scores a matrix once a dedicated replica is running. The callback returns the time left (µs)."""


@dataclass(frozen=True, slots=True)
class _RemoteScorer:
    score: Callable[[Matrix], Floats]

    def predict(self, matrix: Matrix) -> Floats:
        return self.score(matrix)


class Forwarder:
    """Forwards scoring from a replica of ``group``. Call ``start`` before the first request."""

    def __init__(self, group: ReplicaGroup, send: SendMatrix, demand: Demand) -> None:
        self._group, self._send, self._demand = group, send, demand
        self._waiters = Counter[str]()

    def start(self) -> None:
        """Binds the forwarder to the running event loop."""
        self._loop = asyncio.get_running_loop()

    def select(self, names: Iterable[str], policies: Policies) -> Policies:
        """Returns the policies of the models and arms that this replica must not score."""
        return {
            name: policy
            for name in names
            if (policy := policies.get(strip_arm_suffix(name)))
            and policy.needs_gpu
            and policy.model != self._group
        }

    def wrap(self, model: LoadedModel, desired: DesiredModel, policy: ServingPolicy) -> LoadedModel:
        """Returns a copy of the model that is scored on its dedicated replicas."""
        scorer = _RemoteScorer(partial(self._score, desired, policy))
        # A health check on this replica's CPU would say nothing about the GPU.
        return replace(model, runtime=scorer, check=lambda: 0.0)

    def _score(self, desired: DesiredModel, policy: ServingPolicy, matrix: Matrix) -> Floats:
        deadline = current_deadline()
        timeout_us = policy.budget_us if deadline is NO_DEADLINE else min(deadline.left(), DAY)
        if policy.has_fallback:
            timeout_us = int(timeout_us * _WAIT_BEFORE_FALLBACK)
        start_ns = perf_counter_ns()
        call = self._forward(desired, matrix, self._loop.time() + timeout_us / SECOND)
        reply = fibers.wait_for_thread(asyncio.run_coroutine_threadsafe(call, self._loop))
        QUEUED_NS.set(QUEUED_NS.get() + perf_counter_ns() - start_ns - reply.scoring_ns)
        if isinstance(reply.result, DeadlinePassed):
            raise ForwardTimeout(reply.result.what, reply.result.hint)
        if isinstance(reply.result, Exception):
            raise reply.result
        return reply.result

    async def _forward(self, desired: DesiredModel, matrix: Matrix, until_s: float) -> ForwardReply:
        name = strip_arm_suffix(desired.name)
        if self._waiters[name] >= MAX_WAITERS:
            raise ForwardQueueFull(
                f"model {name!r} needs a GPU, and {MAX_WAITERS} requests are already waiting",
                "Try again after the number of seconds in Retry-After.",
            )
        self._waiters[name] += 1
        try:
            with self._demand.hold(name):
                async with asyncio.timeout_at(until_s):
                    return await self._send(desired, matrix, partial(self._time_left_us, until_s))
        except TimeoutError:
            error = DeadlinePassed(
                f"model {name!r} needs a GPU, and none of its replicas responded in time",
                "They may still be starting: retry, or increase the timeout. "
                "To check, run: tondo status",
            )
            return ForwardReply(error)
        finally:
            self._waiters[name] -= 1

    def _time_left_us(self, until_s: float) -> int:
        left_us = max(int((until_s - self._loop.time()) * SECOND), 0)
        return left_us - min(left_us // 10, _REPLY_MARGIN)


async def score_forwarded(
    models: ModelCache, desired: DesiredModel, matrix: Matrix, deadline: Deadline
) -> ForwardReply:
    """Scores a forwarded matrix with the exact version that it was prepared for."""
    set_deadline(deadline)
    try:
        model = await load_within_deadline(models, desired)
        if isinstance(model, Unavailable):
            return ForwardReply(model)
        if model.kinds:
            return await asyncio.to_thread(_score_timed, model, matrix)
        if matrix.nbytes >= _LARGE_MATRIX_BYTES:
            work = partial(copy_context().run, _score_timed, model, matrix)
            return await asyncio.get_running_loop().run_in_executor(_LARGE_MATRIX_POOL, work)
        return await fibers.run(_score_timed, model, matrix)
    except asyncio.CancelledError:
        # The sender has given up: its timeout also ran while Serve's router held the call.
        deadline.until = 0
        raise
    except Exception as error:
        return ForwardReply(error)


def _score_timed(model: LoadedModel, matrix: Matrix) -> ForwardReply:
    start_ns = unqueued_time_ns()
    try:
        current_deadline().check()
        return ForwardReply(model.runtime.predict(matrix), unqueued_time_ns() - start_ns)
    except Exception as error:
        return ForwardReply(error, unqueued_time_ns() - start_ns)
