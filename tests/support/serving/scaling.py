"""Drives the autoscaler with simulated load."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from tondo.serving.capacity.autoscaling import (
    FREE_CORES_METRIC,
    IMPORTANT_MODEL_METRIC,
    QUEUE_METRIC,
    UTILIZATION_METRIC,
    ByBusyTime,
)


class Scaled:
    """Replicas that a policy scales, asked as Serve's controller asks it: with busy times."""

    def __init__(self, replicas: int = 1, least: int = 1, most: int = 8) -> None:
        self.policy, self.state = ByBusyTime(up_s=10, down_s=60, redundant=2), dict[str, Any]()
        self.free_cores = 0.0
        self.replicas, self.bounds, self.now = replicas, (least, most), 1_000.0

    def after(
        self, seconds: float, *busy: float, important: float = 0.0, queue: float = 0.0
    ) -> int:
        """The number of replicas, some time later, when they report to be so busy."""
        self.now += seconds
        seen = SimpleNamespace(
            target_num_replicas=self.replicas,
            current_time=self.now,
            aggregated_metrics={
                UTILIZATION_METRIC: dict(enumerate(busy)),
                IMPORTANT_MODEL_METRIC: {0: important},
                FREE_CORES_METRIC: dict.fromkeys(range(len(busy)), self.free_cores),
                QUEUE_METRIC: dict.fromkeys(range(len(busy)), queue),
            },
            capacity_adjusted_min_replicas=self.bounds[0],
            capacity_adjusted_max_replicas=self.bounds[1],
            policy_state=self.state,
        )
        self.replicas, self.state = self.policy(seen)
        return self.replicas
