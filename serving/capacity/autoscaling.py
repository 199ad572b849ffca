"""Autoscales replicas by utilization and queueing, since request counts measure load poorly.

Serve's controller calls ``ByBusyTime`` ten times a second. This module is sent to it as pickled
code, and therefore imports nothing else from Tondo.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from itertools import pairwise
from typing import Any

UTILIZATION_METRIC = "tondo_busy_share"
"""The metric that replicas report: the seconds of work that they receive per second."""
IMPORTANT_MODEL_METRIC = "tondo_has_important_model"
"""The metric that is 1 if a replica serves a model of tier 1 or 2."""
QUEUE_METRIC = "tondo_queue_pressure"
"""The metric for queueing, as a multiple of the tolerated amount."""
FREE_CORES_METRIC = "tondo_free_cores"
"""The metric for the cores of a replica's machine that are idle, or do only background work."""
_LOW_PRESSURE = 0.25
"""The queue pressure below which a replica can be removed without being needed again at once."""
TARGET_LOAD = 0.6
"""The target utilization of a replica, as a fraction of one core. The rest is headroom."""

ReplicaHistory = Sequence[tuple[float, int]]
"""The history of required replica counts as (start time in s, count), oldest first."""


def required_replicas(load: float, minimum: int, maximum: int) -> int:
    """Returns the replica count for ``load`` seconds of work per second, within the bounds."""
    return min(max(math.ceil(load / TARGET_LOAD), minimum), maximum)


def replicas_for_queueing(pressures: Collection[float]) -> int:
    """Returns the replica count that queueing requires, given each running replica's pressure.

    Queues grow much faster than load, so their length does not tell how many replicas are missing.
    One is added at a time.
    """
    pressure = sum(pressures) / max(len(pressures), 1)
    return 0 if pressure < _LOW_PRESSURE else len(pressures) + (pressure >= 1)


def update_history(
    history: ReplicaHistory, count: int, now: float, window_s: float
) -> ReplicaHistory:
    """Appends a replica count to the history, and drops entries older than ``window_s``."""
    if not history or history[-1][1] != count:
        history = [*history, (now, count)]
    expired_count = sum(end_time <= now - window_s for _, (end_time, _) in pairwise(history))
    return history[expired_count:]


def stabilize(
    history: ReplicaHistory, current_count: int, now: float, up_s: float, down_s: float
) -> int:
    """Returns the target replica count after applying the stabilization windows.

    Scales up to the minimum count required in the last ``up_s`` seconds, and down to the maximum
    required in the last ``down_s`` seconds, so brief load changes are ignored.
    """
    return max(
        min(_counts_since(history, now - up_s)),
        min(current_count, max(_counts_since(history, now - down_s))),
    )


def _counts_since(history: ReplicaHistory, since: float) -> list[int]:
    """Returns the replica counts that were required after ``since``."""
    past_counts = [count for (_, count), (end_time, _) in pairwise(history) if end_time > since]
    return [*past_counts, history[-1][1]]


class ByBusyTime:
    """An autoscaling policy for Serve. Delays are in seconds.

    Important models get at least ``redundant`` replicas, so that they survive the loss of one.
    Load adds a replica only if ``min_free_cores`` would be free even with the others at a full core
    each. With fewer, it would take from them what it adds, and split their batches.
    """

    def __init__(
        self,
        up_s: float = 10.0,
        down_s: float = 300.0,
        redundant: int = 0,
        min_free_cores: float = 0,
    ) -> None:
        self._min_free_cores = min_free_cores
        self._up_s = up_s
        self._down_s = down_s
        self._redundant_replicas = redundant

    def __call__(self, context: Any) -> tuple[int, dict[str, Any]]:
        """Returns the target replica count and the new policy state."""
        current_count, now = context.target_num_replicas, context.current_time
        loads = context.aggregated_metrics.get(UTILIZATION_METRIC)
        if not loads:
            return current_count, context.policy_state  # no replica has reported yet
        minimum, maximum = (
            context.capacity_adjusted_min_replicas,
            context.capacity_adjusted_max_replicas,
        )
        if any(context.aggregated_metrics.get(IMPORTANT_MODEL_METRIC, {}).values()):
            minimum = max(minimum, self._redundant_replicas)
        free_cores = context.aggregated_metrics.get(FREE_CORES_METRIC)
        if self._min_free_cores and free_cores:
            headroom = sum(max(1 - load, 0) for load in loads.values())
            room = math.floor(min(free_cores.values()) - headroom + 1 - self._min_free_cores)
            maximum = min(maximum, max(minimum, current_count, len(free_cores) + room))
        pressures = context.aggregated_metrics.get(QUEUE_METRIC, {})
        minimum = max(minimum, replicas_for_queueing(pressures.values()))
        # A restarted controller has no history, and assumes that the current number was needed.
        old_history = context.policy_state.get("wishes") or [(now, current_count)]
        count = required_replicas(sum(loads.values()), minimum, maximum)
        history = update_history(old_history, count, now, max(self._up_s, self._down_s))
        return stabilize(history, current_count, now, self._up_s, self._down_s), {"wishes": history}
