"""Result types for the SLO report. Fractions range from 0 to 1."""

from typing import Literal, TypedDict

HealthState = Literal["ok", "failing", "at risk", "down", "unknown"]


class SloTargets(TypedDict):
    """A project's SLOs; ``freshness`` is a duration such as ``2h``."""

    availability: float
    p99Ms: float
    freshness: str


class SloPeriod(TypedDict):
    """Request counts and availability for a period.

    ``failed`` includes ``estimated``, the failures inferred from downtime. ``availability`` is null
    if there were no requests or if request counts are currently unavailable.
    """

    requests: int
    failed: int
    late: int
    availability: float | None
    lateShare: float | None
    estimated: int
    downSeconds: float
    unobservedSeconds: float


class ServiceLevels(TypedDict):
    """A deployment or chain measured against its SLOs, over 30 days and the last hour."""

    deployment: str
    kind: str
    model: str
    project: str
    tier: int
    promised: SloTargets
    month: SloPeriod
    hour: SloPeriod
    budgetLeft: float | None
    burnRate: float | None
    state: HealthState
    problem: str
