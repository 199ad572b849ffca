"""Measures a model against what its project promises: pure functions."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.features.durations import DAY, HOUR

WINDOW = 30 * DAY
"""An error budget is a share of the requests in this time."""
RECENT = HOUR
"""The time whose failures say how fast the budget is used up."""
FROZEN_TIERS = (1, 2)
"""The tiers whose new versions wait while the error budget is spent."""
_ENOUGH = 10
"""With fewer failures, seen or allowed, a share of failures is chance."""


@dataclass(frozen=True, slots=True)
class Counts:
    """How requests ended. The ``answered`` ones include those answered ``late``."""

    answered: int = 0
    failed: int = 0
    late: int = 0

    @property
    def requests(self) -> int:
        """All requests for which the service is responsible."""
        return self.answered + self.failed

    @property
    def is_slow(self) -> bool:
        """Whether more than one answer in a hundred was late, which is what a p99 promises."""
        return self.late >= _ENOUGH and self.late > self.answered / 100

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
        """The share of requests that were answered; None without requests, or if it is unknown."""
        if self.unobserved or not self.counts.requests:
            return None
        share = self.counts.answered / self.counts.requests
        if self.downtime and not self.estimated:  # requests were too rare for an estimate
            return share * max(1 - self.downtime / self.length, 0.0)
        return share

    def spent(self, promised: float) -> float | None:
        """The failures as a multiple of those that the ``promised`` availability allows.

        None if requests are too few to judge, or if downtime without an estimate broke the promise.
        """
        used, measured = spent(self.counts, promised), self.availability
        is_uncounted = bool(self.downtime) and not self.estimated
        if is_uncounted and used is not None and measured is not None:
            return None if used < 1 and measured < promised else used
        return used


def percent(share: float) -> str:
    """A share with enough digits for five nines. Only exactly 1 is shown as 100%."""
    return f"{share if share >= 1 else min(share, 0.99999):.3%}"


def spent(counts: Counts, availability: float) -> float | None:
    """The failures as a multiple of those that the promised availability allows.

    None if there are too few requests to judge.
    """
    allowed = counts.requests * (1 - availability)
    if not counts.requests or (0 < counts.failed < _ENOUGH and allowed < _ENOUGH):
        return None
    return counts.failed / (allowed or 1)


def is_spent(counts: Counts, availability: float) -> bool:
    """Whether the requests of the ``WINDOW`` have used up their error budget."""
    return (spent(counts, availability) or 0) >= 1
