"""Results on the live quality and the health of models."""

from typing import NotRequired

from typing_extensions import TypedDict

_Start = TypedDict("_Start", {"from": str})


class VersionQuality(_Start):
    """A version's metrics in one period; null if the outcomes do not determine one.

    ``expected`` has the metrics that calibrated scores imply. ``remark`` says why there are none.
    """

    version: int
    predictions: int
    labelled: int
    metrics: dict[str, float | None]
    expected: dict[str, float | None]
    remark: NotRequired[str]


class LiveQuality(TypedDict):
    """A family's metrics on outcomes that arrived ``within`` this many µs of a prediction."""

    family: str
    metric: str
    within: int
    versions: list[VersionQuality]


class ModelHealthFinding(TypedDict):
    """One check of a model; ``hint`` says what to do if it is not ``good``."""

    about: str
    good: bool
    what: str
    hint: str


class ModelHealth(TypedDict):
    """The findings on a model; ``health`` is the share that are good, from 0 to 1."""

    model: str
    health: float
    findings: list[ModelHealthFinding]
