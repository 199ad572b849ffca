"""Runs the steps of a derived table on the Ray cluster that this process is connected to."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import ray

from tondo.features.derived.connection import RESERVED, Limits
from tondo.features.on_ray.capacity import read_capacity
from tondo.features.on_ray.task_runner import TaskRunner


class RayCluster:
    """Implements ``Cluster``. All nodes must be able to reach the lake."""

    def __init__(self, *, may_scale_up: bool = False) -> None:
        self._may_scale_up = may_scale_up

    def run[Result](
        self, job: str, stage: str, task: Callable[[], Result], memory: float | None = None
    ) -> Result:
        """Runs Tondo code as a task named ``job:stage``, whose queries use ``memory`` bytes."""
        capacity = read_capacity()
        options = capacity.query_options(ray.available_resources().get("CPU", 0), memory)
        limits = Limits(options["num_cpus"], options["memory"])
        if len(capacity.nodes) == 1 and not capacity.may_grow:
            # Its logical CPUs exceed its cores, and Ray's memory is only what was free at startup.
            # The reservation still admits only two queries at a time.
            limits = Limits()
        run = partial(_run_with_limits, limits)
        results: list[Result] = TaskRunner(job, options=options)(stage, run, [task])
        return results[0]

    def driver_options(self) -> dict[str, Any]:
        """Returns the cluster's address, and this job's variables, such as its priority."""
        context = ray.get_runtime_context()
        return {
            "address": context.gcs_address,
            "env_vars": context.runtime_env.get("env_vars", {}),
            "may_scale_up": self._may_scale_up,
        }


def _run_with_limits[Result](limits: Limits, task: Callable[[], Result]) -> Result:
    token = RESERVED.set(limits)
    try:
        return task()
    finally:
        RESERVED.reset(token)
