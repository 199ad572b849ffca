"""Result types for live quality and model health."""

from typing import NotRequired

from typing_extensions import TypedDict

_Start = TypedDict("_Start", {"from": str})


class VersionQuality(_Start):
    """A version's live metrics for one period.

    A metric is null if it cannot be computed from the available labels. ``expected`` contains
    label-free estimates that assume calibrated scores. ``remark`` explains why a version has no
    metrics. If only a random sample of the predictions was evaluated, ``sampled`` is its size, and
    ``labelled`` counts the labels within it.
    """

    version: int
    predictions: int
    sampled: NotRequired[int]
    labelled: int
    metrics: dict[str, float | None]
    expected: dict[str, float | None]
    remark: NotRequired[str]


class LiveQuality(TypedDict):
    """A model family's live metrics. ``within`` is the maximum label delay in µs."""

    family: str
    metric: str
    within: int
    versions: list[VersionQuality]


class ModelHealthFinding(TypedDict):
    """The result of one model health check. ``hint`` suggests a fix if ``good`` is false."""

    about: str
    good: bool
    what: str
    hint: str


class ModelHealth(TypedDict):
    """A model's health findings. ``health`` is the fraction of checks that passed."""

    model: str
    health: float
    findings: list[ModelHealthFinding]
