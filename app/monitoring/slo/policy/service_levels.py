"""Pure functions that measure a model against its project's SLOs."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.features.durations import DAY, HOUR

SLO_WINDOW = 30 * DAY
"""The rolling window for error budgets."""
RECENT_WINDOW = HOUR
"""The window over which the burn rate is measured."""
ROLLOUT_FREEZE_TIERS = (1, 2)
"""The tiers in which rollouts are frozen while the error budget is exhausted."""
_MIN_FAILURES = 10
"""With fewer observed or allowed failures than this, the failure rate is mostly noise."""


@dataclass(frozen=True, slots=True)
class SloCounts:
    """Request counts by outcome. ``answered`` includes the ``late`` responses."""

    answered: int = 0
    failed: int = 0
    late: int = 0

    @property
    def requests(self) -> int:
        """The total number of requests that count toward the SLO."""
        return self.answered + self.failed

    @property
    def is_slow(self) -> bool:
        """Whether more than 1% of responses were late, which violates the p99 SLO."""
        return self.late >= _MIN_FAILURES and self.late > self.answered / 100


@dataclass(frozen=True, slots=True)
class SloWindowStats:
    """A model's request counts and downtime over an SLO window. Durations are in µs.

    ``estimated`` is the number of failures that were inferred from downtime rather than observed.
    ``unobserved`` is the time at the end of the window for which no monitoring data exists.
    """

    counts: SloCounts
    length: int
    estimated: int = 0
    downtime: float = 0.0
    unobserved: int = 0

    @property
    def availability(self) -> float | None:
        """The fraction of requests that succeeded, or None if unknown or there were none."""
        if self.unobserved or not self.counts.requests:
            return None
        success_rate = self.counts.answered / self.counts.requests
        if self.downtime and not self.estimated:  # requests were too rare for an estimate
            return success_rate * max(1 - self.downtime / self.length, 0.0)
        return success_rate

    def spent(self, target: float) -> float | None:
        """Returns the fraction of the error budget used, given the availability SLO.

        Returns None if there are too few requests, or if the SLO was violated by downtime whose
        lost requests could not be estimated.
        """
        usage, availability = budget_usage(self.counts, target), self.availability
        has_uncounted_downtime = bool(self.downtime) and not self.estimated
        if has_uncounted_downtime and usage is not None and availability is not None:
            return None if usage < 1 and availability < target else usage
        return usage


def format_percent(fraction: float) -> str:
    """Formats a fraction as a percentage with five-nines precision, never rounding up to 100%."""
    return f"{fraction if fraction >= 1 else min(fraction, 0.99999):.3%}"


def budget_usage(counts: SloCounts, availability: float) -> float | None:
    """Returns the fraction of the error budget used, which can exceed 1.

    Returns None if there are too few requests for a meaningful result.
    """
    budget = counts.requests * (1 - availability)
    if not counts.requests or (0 < counts.failed < _MIN_FAILURES and budget < _MIN_FAILURES):
        return None
    return counts.failed / (budget or 1)


def is_budget_exhausted(counts: SloCounts, availability: float) -> bool:
    """Returns whether the error budget is exhausted. ``counts`` must cover the SLO window."""
    return (budget_usage(counts, availability) or 0) >= 1
