"""Results of the operations on rollouts and served models. Times are RFC 3339 in UTC."""

from typing import Any, NotRequired, TypedDict

from tondo.app.monitoring.quality import PendingOutcomes
from tondo.features.findings.finding import FindingData

RolloutStage = TypedDict(
    "RolloutStage",
    {"arm": str, "percent": float, "for": str, "since": str | None, "until": str | None},
)
RolloutStage.__doc__ = "A shadow or canary stage. Timestamps are only set while in progress."


class RolloutCounts(TypedDict):
    """Request counts for one version during the latest stage."""

    requests: int
    failed: int
    degraded: int
    late: int


class RolloutOutcomes(TypedDict):
    """The result of comparing a rollout's two versions on ground truth.

    ``new`` and ``current`` count each version's labeled predictions since ``began``, the stage's
    start time (UTC µs). ``worse`` is the reason for a rollback, and ``lacks`` is the reason the
    comparison was skipped. Both are empty if they do not apply. ``pending`` describes the new
    version's incomplete outcomes, if the label has a declared delay.
    """

    began: int
    new: int
    current: int
    worse: str
    lacks: str
    pending: NotRequired[PendingOutcomes]
    notes: NotRequired[list[str]]


UndoneRollout = TypedDict(
    "UndoneRollout",
    {"from": int, "to": int, "nothingToDo": NotRequired[bool], "hint": NotRequired[str]},
)
UndoneRollout.__doc__ = """The version that a rollback left, and the one that is current now.

``nothingToDo`` is true if that was so already. ``hint`` then says how to go further back.
"""


class RolloutStatus(TypedDict):
    """The status of a rollout.

    ``counts`` is keyed by arm. ``candidate`` is null unless a shadow or canary stage is in
    progress. ``warning`` names the stages that are too short for the model's label. ``undo`` is
    the rollback that the order of that name would make now, if any.
    """

    deployment: str
    phase: str
    message: str
    hint: str
    current: int | None
    candidate: int | None
    stages: list[RolloutStage]
    counts: dict[str, RolloutCounts]
    outcomes: RolloutOutcomes | None
    warning: NotRequired[str]
    undo: NotRequired[UndoneRollout]


class FeatureContribution(TypedDict):
    """A feature's value and its contribution to a prediction."""

    feature: str
    value: Any
    contribution: float


class PredictionExplanation(TypedDict):
    """A prediction broken down into feature contributions.

    ``base`` and the contributions sum to ``total``. All three are measured in ``unit``, or in the
    score's unit if ``unit`` is empty. ``error`` is the largest standard error of the sampled
    contributions, or 0 if they are exact. ``item`` is the key of a recommended item.
    """

    request: str
    model: str
    item: dict[str, Any]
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
    k: NotRequired[int]


class PredictionExample(TypedDict):
    """An example request to a served model; ``predict`` is the command that sends it."""

    model: str
    version: str
    predict: str
    request: ExampleRequest
    findings: NotRequired[list[FindingData]]


class AttentionItem(TypedDict):
    """A resource or platform component that needs attention. ``since`` is null if unknown."""

    kind: str
    name: str
    text: str
    hint: str
    since: str | None
