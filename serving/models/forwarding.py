"""Scores GPU models on their dedicated replicas, whichever replica received the request.

Other replicas get such requests over gRPC, as parts of chains, as fallbacks, and while the
dedicated replicas start. They read the features and log the prediction, and send only the matrix.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial

from tondo.features.durations import SECOND
from tondo.features.system import fibers
from tondo.features.system.deadline import NO_DEADLINE, current_deadline
from tondo.serving.arms.split import strip_arm_suffix
from tondo.serving.capacity.dedicated_replicas import ReplicaGroup
from tondo.serving.capacity.demand import Demand
from tondo.serving.errors import Unavailable
from tondo.serving.inputs.policy import Policies, ServingPolicy
from tondo.serving.models.cache import ModelCache, load_within_deadline
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.model import LoadedModel
from tondo.training.package.arrays import Floats, Matrix

SendMatrix = Callable[[DesiredModel, Matrix, int], Awaitable[Floats]]
"""Scores a matrix on a dedicated replica with a timeout (µs). Waits until one is running."""
_WAIT_BEFORE_FALLBACK = 0.8
"""The fraction of its remaining time that a request waits if the model has a fallback."""


@dataclass(frozen=True, slots=True)
class _RemoteScorer:
    score: Callable[[Matrix], Floats]

    def predict(self, matrix: Matrix) -> Floats:
        return self.score(matrix)


class Forwarder:
    """Forwards scoring from a replica of ``group``. Call ``start`` before the first request."""

    def __init__(self, group: ReplicaGroup, send: SendMatrix, demand: Demand) -> None:
        self._group, self._send, self._demand = group, send, demand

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
        timeout_us = policy.budget_us if deadline is NO_DEADLINE else deadline.left()
        if policy.has_fallback:
            timeout_us = int(timeout_us * _WAIT_BEFORE_FALLBACK)
        call = self._forward(desired, matrix, timeout_us)
        return fibers.wait_for_thread(asyncio.run_coroutine_threadsafe(call, self._loop))

    async def _forward(self, desired: DesiredModel, matrix: Matrix, timeout_us: int) -> Floats:
        name = strip_arm_suffix(desired.name)
        try:
            with self._demand.hold(name):
                async with asyncio.timeout(timeout_us / SECOND):
                    return await self._send(desired, matrix, current_deadline().left())
        except TimeoutError:
            raise Unavailable(
                f"model {name!r} needs a GPU, and none of its replicas responded in time",
                "They may still be starting: retry, or increase the timeout. "
                "To check, run: tondo status",
            ) from None


async def score_forwarded(models: ModelCache, desired: DesiredModel, matrix: Matrix) -> Floats:
    """Scores a forwarded matrix with the exact version that it was prepared for."""
    model = await load_within_deadline(models, desired)
    if isinstance(model, Unavailable):
        raise model
    if model.kinds:
        return await asyncio.to_thread(model.runtime.predict, matrix)
    return await fibers.run(model.runtime.predict, matrix)
