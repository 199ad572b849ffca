"""Results of the operations on experiments. Times are RFC 3339 in UTC unless stated otherwise."""

from typing_extensions import TypedDict


class ExperimentArm(TypedDict):
    """An arm with the versions that served it, its number of units, and its share from 0 to 1."""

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
    """An arm's difference from the control in one metric, with its confidence interval.

    ``units`` counts those of the control and of the arm. With too few, the estimates are null.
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
    """The comparison of an experiment's arms; it has no metrics if the assignment is broken.

    ``sampleRatio`` is the p-value of the sample ratio test, or null for a shadow. ``course`` traces
    the first metric of each arm as time (UTC µs), difference, lower bound and upper bound.
    """

    experiment: str
    model: str
    arms: list[ExperimentArm]
    sampleRatio: float | None
    decisions: list[ArmVerdict]
    metrics: list[ArmComparison]
    segments: list[ArmComparison]
    course: dict[str, list[tuple[int, float, float, float]]]


class DecidedExperiment(TypedDict):
    """An experiment that has ended, and the version that its deployment is to serve."""

    experiment: str
    arm: str
    version: int
    reason: str
    deployment: str


class AdaptedExperiment(TypedDict):
    """Each arm's share and, given enough data, its probability of being the ``best``."""

    experiment: str
    shares: dict[str, float]
    best: dict[str, float]
