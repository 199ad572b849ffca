"""The rows of the SLO report. Shares range from 0 to 1."""

from typing import Literal

from typing_extensions import TypedDict

HealthState = Literal["ok", "failing", "at risk", "down", "unknown"]


class SloTargets(TypedDict):
    """A project's SLOs; ``freshness`` is a duration such as ``2h``."""

    availability: float
    p99Ms: float
    freshness: str


class SloPeriod(TypedDict):
    """The requests in a period; ``failed`` includes the failures ``estimated`` for downtime.

    ``availability`` is null without requests, or while they are not being counted.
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
