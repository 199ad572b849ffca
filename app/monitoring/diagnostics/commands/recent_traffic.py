"""Computes a model's traffic between two samples of its counters."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tondo.app.monitoring.diagnostics.results.overview import ModelTraffic


@dataclass(frozen=True, slots=True)
class RecentTraffic:
    """A model's request counts over one sampling interval.

    ``latencies`` is a histogram keyed by bucket upper bound (µs).
    """

    failed: int = 0
    degraded: int = 0
    latencies: Counter[int] = field(default_factory=Counter)

    @property
    def requests(self) -> int:
        """The total number of requests, including failures."""
        return self.failed + self.latencies.total()

    def share(self, some: int) -> float | None:
        """Returns a count as a fraction of all requests, or None if there were none."""
        return some / self.requests if self.requests else None

    def quantile(self, share: float) -> int | None:
        """Returns the latency (µs) at a quantile, or None if there were no responses."""
        remaining_count = share * self.latencies.total()
        for upper_bound, count in sorted(self.latencies.items()):
            remaining_count -= count
            if remaining_count <= 0:
                return upper_bound
        return None


def traffic_between(before: ModelTraffic | None, now: ModelTraffic | None) -> RecentTraffic:
    """Returns the traffic between two samples, clamped at zero in case a replica exited."""
    no_traffic: ModelTraffic = {"failed": 0, "degraded": 0, "latencies": {}}
    old_traffic, new_traffic = before or no_traffic, now or no_traffic
    failed_count = max(new_traffic["failed"] - old_traffic["failed"], 0)
    degraded_count = max(new_traffic["degraded"] - old_traffic["degraded"], 0)
    # The keys are strings after a JSON round trip.
    latencies = Counter({int(k): n for k, n in new_traffic["latencies"].items()})
    latencies.subtract({int(k): n for k, n in old_traffic["latencies"].items()})
    return RecentTraffic(failed_count, degraded_count, +latencies)
