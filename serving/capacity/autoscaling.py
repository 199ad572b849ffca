"""Chooses the number of replicas by their load, because requests differ too much in cost.

Serve's controller calls ``ByBusyTime`` ten times a second. This module is sent to it as pickled
code, and therefore imports nothing else from Tondo.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import pairwise
from typing import Any

METRIC = "tondo_busy_share"
"""The metric that replicas report: the seconds of work that they receive per second."""
IMPORTANT = "tondo_has_important_model"
"""What they report besides: 1 if they have a model of tier 1 or 2."""
SHARE = 0.6
"""The target load of a replica, as a share of one core. The rest is for bursts of requests."""

Wishes = Sequence[tuple[float, int]]
"""How many replicas were needed, and from which time (s) on, oldest first."""


def needed(busy: float, least: int, most: int) -> int:
    """The number of replicas for so many seconds of work per second, within the bounds."""
    return min(max(math.ceil(busy / SHARE), least), most)


def remembered(wishes: Wishes, wish: int, now: float, longest: float) -> Wishes:
    """Adds the current number, and drops those that ended more than ``longest`` seconds ago."""
    if not wishes or wishes[-1][1] != wish:
        wishes = [*wishes, (now, wish)]
    over = sum(ended <= now - longest for _, (ended, _) in pairwise(wishes))
    return wishes[over:]


def settled(wishes: Wishes, there: int, now: float, up_s: float, down_s: float) -> int:
    """The number of replicas to run, given that ``there`` are running.

    It rises to the smallest number needed within the last ``up_s`` seconds, and falls to the
    largest number needed within the last ``down_s``, so that short changes of load have no effect.
    """
    return max(min(_lately(wishes, now - up_s)), min(there, max(_lately(wishes, now - down_s))))


def _lately(wishes: Wishes, since: float) -> list[int]:
    """The numbers that were needed at some time after ``since``."""
    past = [wish for (_, wish), (ended, _) in pairwise(wishes) if ended > since]
    return [*past, wishes[-1][1]]


class ByBusyTime:
    """An autoscaling policy for Serve. Delays are in seconds.

    Important models get at least ``redundant`` replicas, so that they survive the loss of one.
    """

    def __init__(self, up_s: float = 10.0, down_s: float = 300.0, redundant: int = 0) -> None:
        self._up_s = up_s
        self._down_s = down_s
        self._redundant = redundant

    def __call__(self, seen: Any) -> tuple[int, dict[str, Any]]:
        """The number of replicas and the new policy state, from an ``AutoscalingContext``."""
        there, now = seen.target_num_replicas, seen.current_time
        busy = seen.aggregated_metrics.get(METRIC)
        if not busy:
            return there, seen.policy_state  # no replica has reported yet
        least, most = seen.capacity_adjusted_min_replicas, seen.capacity_adjusted_max_replicas
        if any(seen.aggregated_metrics.get(IMPORTANT, {}).values()):
            least = max(least, self._redundant)
        # A restarted controller has no history, and assumes that the current number was needed.
        before = seen.policy_state.get("wishes") or [(now, there)]
        wish = needed(sum(busy.values()), least, most)
        wishes = remembered(before, wish, now, max(self._up_s, self._down_s))
        return settled(wishes, there, now, self._up_s, self._down_s), {"wishes": wishes}
