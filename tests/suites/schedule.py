"""Decides which suites CI runs, and in which order."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from tests.suites.changes import Checkout, Pass
from tests.suites.definitions import QUICK, Suite

UNMEASURED_SECONDS = 300
"""The estimate for a suite that has never passed."""
_FETCH_SECONDS = {"google_storage": 180}  # compiled from source
_USUAL_FETCH_SECONDS = 30


@dataclass(frozen=True)
class Candidate:
    """A suite that CI may run, and how long it should take from a clean clone."""

    suite: Suite
    affected: bool
    seconds: int


def candidates(
    suites: Iterable[Suite], checkout: Checkout, passes: Mapping[str, Pass]
) -> list[Candidate]:
    """Returns the suites that CI may run after the quick one, most urgent first.

    Affected suites come first: the most recently changed, and among those the most specific. The
    others follow in a rotation that starts one suite further on with each commit. The affected
    suite that is next in the rotation moves up to second place.
    """
    eligible = [suite for suite in suites if suite.name != QUICK and not suite.complete_only]
    start = checkout.revision() % len(eligible)
    rotation = []
    for suite in eligible[start:] + eligible[:start]:
        last = passes.get(suite.name)
        affected = last is None or last.digest != checkout.digest(suite)
        seconds = last.seconds if last else UNMEASURED_SECONDS
        seconds += sum(_FETCH_SECONDS.get(name, _USUAL_FETCH_SECONDS) for name in suite.servers)
        rotation.append(Candidate(suite, affected, seconds))

    def urgency(candidate: Candidate) -> tuple[int, int]:
        return checkout.age(candidate.suite), len(checkout.inputs(candidate.suite))

    affected_suites = [candidate for candidate in rotation if candidate.affected]
    queue = sorted(affected_suites, key=urgency)
    # If more suites are affected than fit, urgency alone would defer the same ones every time.
    if queue and queue[0] is not affected_suites[0]:
        queue.remove(affected_suites[0])
        queue.insert(1, affected_suites[0])
    return queue + [candidate for candidate in rotation if not candidate.affected]


@dataclass
class Budget:
    """The time until a deadline, on a machine that may be slower than the one in the record."""

    deadline: float
    _expected: float = 0.0
    _actual: float = 0.0

    def allows(self, expected_seconds: float, now: float) -> bool:
        """Whether a suite should end in time, at the pace of those before it."""
        slowdown = max(1.0, self._actual / self._expected) if self._expected else 1.0
        return now + expected_seconds * slowdown <= self.deadline

    def observe(self, expected_seconds: float, actual_seconds: float) -> None:
        """Learns the pace of this machine from a suite that has run."""
        self._expected += expected_seconds
        self._actual += actual_seconds
