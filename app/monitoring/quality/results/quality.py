"""Result types for live quality and model health."""

from typing import NotRequired, TypedDict

_Start = TypedDict("_Start", {"from": str})


class PendingOutcomes(TypedDict):
    """The number of outcomes that are not complete yet, and when the first and the last are due.

    The times are null if they are unknown, and in the past if the label's data is behind.
    """

    count: int
    first: str | None
    last: str | None


class VersionQuality(_Start):
    """A version's live metrics for one period.

    A metric is null if it cannot be computed from the available labels. ``expected`` contains
    label-free estimates that assume calibrated scores. ``remark`` explains why a version has no
    metrics. If only a random sample of the predictions was evaluated, ``sampled`` is its size, and
    ``labelled`` and ``pending`` count within it. ``pending`` needs a label with a declared delay.
    With outputs of different kinds, those after the first have metrics such as ``late.auc``.
    ``table`` has the predictions if they are from batches.
    """

    version: int
    predictions: int
    sampled: NotRequired[int]
    labelled: int
    pending: NotRequired[PendingOutcomes]
    metrics: dict[str, float | None]
    expected: dict[str, float | None]
    remark: NotRequired[str]
    table: NotRequired[str]


class LiveQuality(TypedDict):
    """A model family's live metrics. ``within`` is the maximum label delay in µs."""

    family: str
    metric: str
    within: int
    versions: list[VersionQuality]
    notes: NotRequired[list[str]]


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
