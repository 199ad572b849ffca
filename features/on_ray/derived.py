"""Runs the steps of a derived table on the Ray cluster that this process is connected to."""

from __future__ import annotations

import operator
from collections.abc import Callable
from typing import Any, TypeVar

import ray

from tondo.features.on_ray.task_runner import TaskRunner

Result = TypeVar("Result")


class RayCluster:
    """Implements ``Cluster``. All nodes must be able to reach the lake."""

    def __init__(self, *, may_scale_up: bool = False) -> None:
        self._may_scale_up = may_scale_up

    def run(self, job: str, stage: str, task: Callable[[], Result]) -> Result:
        """Runs Tondo code as a task named ``job:stage``."""
        results: list[Result] = TaskRunner(job)(stage, operator.call, [task])
        return results[0]

    def driver_options(self) -> dict[str, Any]:
        """Returns the cluster's address, and this job's variables, such as its priority."""
        context = ray.get_runtime_context()
        return {
            "address": context.gcs_address,
            "env_vars": context.runtime_env.get("env_vars", {}),
            "may_scale_up": self._may_scale_up,
        }
