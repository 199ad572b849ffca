"""Results of the operations on rollouts and served models. Times are RFC 3339 in UTC."""

from typing import Any, NotRequired

from typing_extensions import TypedDict

RolloutStage = TypedDict(
    "RolloutStage",
    {"arm": str, "percent": float, "for": str, "since": str | None, "until": str | None},
)
RolloutStage.__doc__ = "A shadow or canary stage; its times are null unless it is in progress."


class RolloutCounts(TypedDict):
    """The requests that one version received in the latest stage."""

    requests: int
    failed: int
    degraded: int
    late: int


class RolloutOutcomes(TypedDict):
    """How many predictions of each version have an outcome since the stage ``began`` (UTC µs).

    If not empty, ``worse`` is the reason to roll back, and ``lacks`` why nothing was compared.
    """

    began: int
    new: int
    current: int
    worse: str
    lacks: str


class RolloutStatus(TypedDict):
    """The state of a rollout, with ``counts`` by arm; ``candidate`` is null outside its stages."""

    deployment: str
    phase: str
    message: str
    hint: str
    current: int | None
    candidate: int | None
    stages: list[RolloutStage]
    counts: dict[str, RolloutCounts]
    outcomes: RolloutOutcomes | None


UndoneRollout = TypedDict("UndoneRollout", {"from": int, "to": int})
UndoneRollout.__doc__ = "The version that a deployment abandons, and the one that it returns to."


class FeatureContribution(TypedDict):
    """How much a feature's value added to a prediction."""

    feature: str
    value: Any
    contribution: float


class PredictionExplanation(TypedDict):
    """A prediction broken down by feature: ``base`` and the contributions add up to ``total``.

    They are in ``unit``, or in that of the score if it is empty. ``error`` is the largest standard
    error of a sampled contribution, or 0 if they are exact.
    """

    request: str
    model: str
    at: str
    answer: str
    part: str
    score: float
    unit: str
    total: float
    base: float
    error: float
    contributions: list[FeatureContribution]


class ExampleRequest(TypedDict):
    """The keys and request fields of a training row; values that cannot be read are null."""

    entities: dict[str, Any]
    request: dict[str, Any]


class PredictionExample(TypedDict):
    """An example request to a served model; ``predict`` is the command that sends it."""

    model: str
    version: str
    predict: str
    request: ExampleRequest
    remarks: NotRequired[list[str]]


class AttentionItem(TypedDict):
    """A resource or part of the platform that needs attention; ``since`` is null if unknown."""

    kind: str
    name: str
    text: str
    hint: str
    since: str | None
