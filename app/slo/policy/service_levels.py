"""Pure functions that measure a model against its project's SLOs."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.features.durations import DAY, HOUR

WINDOW = 30 * DAY
"""The rolling window for error budgets."""
RECENT = HOUR
"""The window over which the burn rate is measured."""
FROZEN_TIERS = (1, 2)
"""The tiers whose new versions wait while the error budget is spent."""
_MIN_FAILURES = 10
"""With fewer observed or allowed failures than this, the failure rate is mostly noise."""


@dataclass(frozen=True, slots=True)
class Counts:
    """Request counts by outcome. ``answered`` includes the ``late`` responses."""

    answered: int = 0
    failed: int = 0
    late: int = 0

    @property
    def requests(self) -> int:
        """All requests for which the service is responsible."""
        return self.answered + self.failed

    @property
    def is_slow(self) -> bool:
        """Whether more than 1% of responses were late, which violates the p99 SLO."""
        return self.late >= _MIN_FAILURES and self.late > self.answered / 100

    def since(self, before: Counts) -> Counts:
        """The requests that came after ``before``."""
        return Counts(
            self.answered - before.answered, self.failed - before.failed, self.late - before.late
        )


@dataclass(frozen=True, slots=True)
class Period:
    """The requests to a model in a period of this ``length``, and its downtime (both in µs).

    The failed requests include those ``estimated`` for the downtime. If the end of the period is
    ``unobserved`` (µs), nobody knows whether the platform was up.
    """

    counts: Counts
    length: int
    estimated: int = 0
    downtime: float = 0.0
    unobserved: int = 0

    @property
    def availability(self) -> float | None:
        """The fraction of requests that succeeded, or None if unknown or there were none."""
        if self.unobserved or not self.counts.requests:
            return None
        share = self.counts.answered / self.counts.requests
        if self.downtime and not self.estimated:  # requests were too rare for an estimate
            return share * max(1 - self.downtime / self.length, 0.0)
        return share

    def spent(self, target: float) -> float | None:
        """Returns the fraction of the error budget used, given the availability SLO.

        None if requests are too few to judge, or if downtime without an estimate violated the SLO.
        """
        used, measured = budget_usage(self.counts, target), self.availability
        is_uncounted = bool(self.downtime) and not self.estimated
        if is_uncounted and used is not None and measured is not None:
            return None if used < 1 and measured < target else used
        return used


def percent(share: float) -> str:
    """Formats a fraction with enough digits for five nines. Only exactly 1 is shown as 100%."""
    return f"{share if share >= 1 else min(share, 0.99999):.3%}"


def budget_usage(counts: Counts, availability: float) -> float | None:
    """Returns the fraction of the error budget used, which can exceed 1.

    None if there are too few requests to judge.
    """
    allowed = counts.requests * (1 - availability)
    if not counts.requests or (0 < counts.failed < _MIN_FAILURES and allowed < _MIN_FAILURES):
        return None
    return counts.failed / (allowed or 1)


def is_spent(counts: Counts, availability: float) -> bool:
    """Whether the requests of the ``WINDOW`` have used up their error budget."""
    return (budget_usage(counts, availability) or 0) >= 1
