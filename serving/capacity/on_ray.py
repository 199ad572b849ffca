"""Translates replica limits into Serve's options, and calls a model's dedicated replicas."""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable
from typing import Any

from ray import serve
from ray.exceptions import RayError
from ray.serve.config import AutoscalingConfig, AutoscalingPolicy
from ray.serve.exceptions import RayServeException

from tondo.serving.arms.split import strip_arm_suffix
from tondo.serving.capacity.autoscaling import ByBusyTime
from tondo.serving.capacity.dedicated_replicas import DEDICATED_PREFIX
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.forwarding import ForwardReply
from tondo.training.package.arrays import Matrix

_AUTOSCALING_WINDOW_S = 15.0
"""Autoscaling uses the mean load over this time. Replicas report theirs every 10 s."""
_RETRY_INTERVAL_S = 0.25

_log = logging.getLogger("tondo.serving")


def autoscaling_config(
    min_replicas: int,
    max_replicas: int,
    redundant_replicas: int,
    downscale_delay_s: float,
    min_free_cores: float = 0,
) -> AutoscalingConfig:
    """Returns Serve's configuration for scaling with ``ByBusyTime``."""
    arguments = {
        "down_s": downscale_delay_s,
        "redundant": redundant_replicas,
        "min_free_cores": min_free_cores,
    }
    return AutoscalingConfig(
        min_replicas=min_replicas,
        max_replicas=max(min_replicas, max_replicas),
        look_back_period_s=_AUTOSCALING_WINDOW_S,
        # The policy has its own delays.
        upscale_delay_s=0,
        downscale_delay_s=0,
        policy=AutoscalingPolicy(policy_function=ByBusyTime, policy_kwargs=arguments),
    )


class DedicatedReplicaClient:
    """Sends matrices to the Serve deployment ``deployment`` in each model's own application."""

    def __init__(self, deployment: str) -> None:
        self._deployment = deployment
        self._handles: dict[str, Any] = {}
        self._locks = defaultdict[str, asyncio.Lock](asyncio.Lock)

    async def score(
        self, desired: DesiredModel, matrix: Matrix, time_left_us: Callable[[], int]
    ) -> ForwardReply:
        """Scores a matrix, retrying until a replica responds or the caller cancels the call."""
        handle = await self._get_handle(strip_arm_suffix(desired.name))
        while True:
            response = handle.remote(desired, matrix, time_left_us())
            try:
                reply: ForwardReply = await response
            except asyncio.CancelledError:
                response.cancel()
                raise
            except (RayError, RayServeException) as error:
                _log.debug("dedicated replicas unavailable: %s", error)
                await asyncio.sleep(_RETRY_INTERVAL_S)
                continue
            return reply

    async def _get_handle(self, model: str) -> Any:
        async with self._locks[model]:  # only one of the waiting requests polls Serve's controller
            while model not in self._handles:
                try:
                    await asyncio.to_thread(self._connect, model)
                except KeyError, RayError, RayServeException:  # no such application yet
                    await asyncio.sleep(_RETRY_INTERVAL_S)
        return self._handles[model]

    def _connect(self, model: str) -> None:
        handle = serve.get_deployment_handle(self._deployment, f"{DEDICATED_PREFIX}{model}")
        # This also creates the handle's router, which blocks.
        self._handles[model] = handle.options(method_name="score")
