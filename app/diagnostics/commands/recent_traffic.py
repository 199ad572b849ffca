"""What was asked of a model between two looks at its counts."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tondo.app.diagnostics.results.overview import ModelTraffic


@dataclass(frozen=True, slots=True)
class RecentTraffic:
    """How requests ended; ``latencies`` has the answers by the end of their bucket (µs)."""

    failed: int = 0
    degraded: int = 0
    latencies: Counter[int] = field(default_factory=Counter)

    @property
    def requests(self) -> int:
        """All requests."""
        return self.failed + self.latencies.total()

    def share(self, some: int) -> float | None:
        """Some of the requests as a share; None without requests."""
        return some / self.requests if self.requests else None

    def quantile(self, share: float) -> int | None:
        """The latency (µs) that this share of the answers did not exceed; None without answers."""
        left = share * self.latencies.total()
        for longest, answers in sorted(self.latencies.items()):
            left -= answers
            if left <= 0:
                return longest
        return None


def between(before: ModelTraffic | None, now: ModelTraffic | None) -> RecentTraffic:
    """The difference of two counts. A replica that has ended takes its counts away."""
    empty: ModelTraffic = {"failed": 0, "degraded": 0, "latencies": {}}
    old, new = before or empty, now or empty
    failed = max(new["failed"] - old["failed"], 0)
    degraded = max(new["degraded"] - old["degraded"], 0)
    # The keys are texts if they came as JSON.
    latencies = Counter({int(k): n for k, n in new["latencies"].items()})
    latencies.subtract({int(k): n for k, n in old["latencies"].items()})
    return RecentTraffic(failed, degraded, +latencies)
