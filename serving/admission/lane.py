"""Per-model request statistics: in-flight counts and cost estimates."""

from __future__ import annotations

from collections import defaultdict

from tondo.features.durations import MILLISECOND
from tondo.serving.inputs.body import MAX_BODY
from tondo.serving.inputs.policy import ServingPolicy


class OutcomeCounters:
    """Request counters since the replica started.

    ``answered`` counts successful requests, including ``late`` ones. ``failed`` counts server-side
    failures. ``latencies`` is a histogram keyed by the bit length of the squared latency (µs), so
    bucket bounds grow by a factor of about 1.4. The ``direct_*`` counters cover traffic that
    HAProxy cannot count: gRPC calls, Ray handle calls and NDJSON batches.
    """

    __slots__ = ("answered", "direct_answered", "direct_failed", "failed", "late", "latencies")

    def __init__(self) -> None:
        self.answered = self.failed = self.late = 0
        self.direct_answered = self.direct_failed = 0
        self.latencies: defaultdict[int, int] = defaultdict(int)

    def data(self) -> tuple[int, int, int]:
        """Returns the successful, failed and late request counts."""
        return self.answered, self.failed, self.late

    def direct_counts(self) -> tuple[int, int, int]:
        """Returns the counts that HAProxy cannot observe: direct requests and late responses."""
        return self.direct_answered, self.direct_failed, self.late


_SIZE_BUCKETS = MAX_BODY.bit_length() + 1
_BURST_US = 100.0 * MILLISECOND
_SMOOTHING = 16


class Lane:
    """The admission state of one model. Durations are in µs.

    ``costs`` contains a cost estimate per size bucket (the bit length of the body size). Estimates
    drop immediately and rise slowly, so a request is rejected only if it would miss its deadline
    even in the best case. ``took`` is the total processing time. For short requests, only the count
    (``short``) and total time (``short_us``) are tracked.
    """

    __slots__ = (
        "budget",
        "busy",
        "costs",
        "filled",
        "late_us",
        "name",
        "outcomes",
        "short",
        "short_us",
        "tier",
        "tokens",
        "took",
    )

    def __init__(self, name: str, policy: ServingPolicy, outcomes: OutcomeCounters) -> None:
        self.name = name
        self.outcomes = outcomes
        self.late_us = policy.late_us
        self.tier = policy.tier
        self.budget = policy.budget_us
        self.busy = 0
        self.took = 0
        self.costs = [0.0] * _SIZE_BUCKETS
        self.short = self.short_us = 0
        self.tokens = _BURST_US
        self.filled = 0

    def update_estimate(self, size: int, cost: int) -> None:
        """Updates a size bucket's cost estimate with an observed cost."""
        estimate = self.costs[size]
        self.costs[size] = cost if cost < estimate else estimate + (cost - estimate) / _SMOOTHING

    def cost(self, size: int) -> float:
        """Returns the estimated cost (µs) of a request in the given size bucket."""
        # A recommendation that is refused by its headers was not weighed yet.
        return self.costs[size] or self.short_us / max(self.short, 1) or max(self.costs)

    def decay_estimate(self, size: int) -> None:
        """Lowers a size bucket's cost estimate after a rejection, so that it is soon retested."""
        self.costs[size] -= self.costs[size] / _SMOOTHING

    def spend(self, cost: int, share: float, now: int) -> None:
        """Deducts ``cost`` from the model's token bucket, which refills at the rate ``share``."""
        self.tokens = max(self._tokens_at(share, now) - cost, -_BURST_US)
        self.filled = now

    def is_over_share(self, share: float, now: int) -> bool:
        """Whether the model has recently exceeded its fair share of processing time."""
        return self._tokens_at(share, now) < 0

    def _tokens_at(self, share: float, now: int) -> float:
        return min(self.tokens + max(now - self.filled, 0) * share, _BURST_US)
