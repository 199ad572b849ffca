"""Results of the operations on experiments. Times are RFC 3339 in UTC unless stated otherwise."""

from typing import NotRequired, TypedDict

from tondo.app.monitoring.quality import PendingOutcomes


class ExperimentArm(TypedDict):
    """An arm's model versions, unit count and traffic fraction (0 to 1)."""

    arm: str
    versions: list[int]
    units: int
    share: float


class ArmVerdict(TypedDict):
    """Whether an arm is better than the control, with a sentence that explains why."""

    arm: str
    verdict: str
    text: str


class ArmComparison(TypedDict):
    """An arm's difference from the control on one metric, with a confidence interval.

    ``units`` contains the sample sizes of the control and the arm. The estimates are null if either
    sample is too small.
    """

    metric: str
    arm: str
    units: tuple[int, int]
    control: float | None
    difference: float | None
    low: float | None
    high: float | None
    pValue: float | None
    verdict: str
    segment: str


_Period = TypedDict("_Period", {"from": str, "until": str})


class ExperimentReport(_Period, TypedDict):
    """A comparison of an experiment's arms.

    ``metrics`` is empty if the traffic assignment is invalid. ``sampleRatio`` is the p-value of the
    sample ratio mismatch test, or null for a shadow experiment. ``course`` is each arm's timeline
    for the primary metric, as (timestamp in UTC µs, difference, lower bound, upper bound) tuples.
    ``pending`` counts, by metric, the units that wait for a label with a declared delay.
    """

    experiment: str
    model: str
    arms: list[ExperimentArm]
    sampleRatio: float | None
    decisions: list[ArmVerdict]
    metrics: list[ArmComparison]
    segments: list[ArmComparison]
    course: dict[str, list[tuple[int, float, float, float]]]
    pending: NotRequired[dict[str, PendingOutcomes]]
    notes: NotRequired[list[str]]


class DecidedExperiment(TypedDict):
    """A finished experiment and the version chosen for deployment."""

    experiment: str
    arm: str
    version: int
    reason: str
    deployment: str


class AdaptedExperiment(TypedDict):
    """An experiment's updated traffic split.

    ``best`` maps each arm to its probability of being the best. It is empty until there is enough
    data.
    """

    experiment: str
    shares: dict[str, float]
    best: dict[str, float]
