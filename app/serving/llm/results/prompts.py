"""Result types for stored prompts and their evaluations."""

from typing import Any, NotRequired, TypedDict

from pydantic import ConfigDict, with_config


class ListedPrompt(TypedDict):
    """A prompt's newest version; ``score`` is null until it has been evaluated."""

    name: str
    version: int
    model: str
    variables: list[str]
    score: float | None
    labels: dict[str, int]


@with_config(ConfigDict(extra="allow"))
class PromptMessage(TypedDict):
    """A chat message template. Variables are written as ``{{name}}``."""

    role: str
    content: str


class PromptVariable(TypedDict, total=False):
    """A prompt variable declaration. ``longest`` is the maximum length in characters."""

    type: str | None
    default: Any
    feature: str | None
    longest: int | str | None


class PromptFeatureLookup(TypedDict, total=False):
    """A prompt's feature service and the variables that supply its keys and request fields."""

    service: str
    entities: list[str]
    request: list[str] | None


class PromptContent(TypedDict):
    """A prompt definition, exactly as submitted."""

    model: str
    messages: list[PromptMessage]
    variables: NotRequired[dict[str, PromptVariable] | None]
    settings: NotRequired[dict[str, Any] | None]
    features: NotRequired[PromptFeatureLookup | None]
    caller_features: NotRequired[bool | None]


class PromptVersion(PromptContent):
    """One version of a prompt; ``digest`` is a SHA-256 of everything that affects requests."""

    name: str
    version: int
    digest: str


class StoredPrompt(TypedDict):
    """The result of adding a prompt. ``stored`` identifies the version as ``NAME@VERSION``."""

    stored: str


class PromotedPrompt(TypedDict):
    """The result of labeling a prompt. ``promoted`` identifies the version as ``NAME@VERSION``.

    It was checked against ``previous``, the version that had the label. ``forced`` lists the
    problems that were overridden, and ``notes`` says what was compared.
    """

    promoted: str
    label: str
    previous: int | None
    forced: list[str]
    notes: list[str]


class PromptCaseResult(TypedDict):
    """The response to one evaluation case, with a score from 0 to 1."""

    variables: dict[str, Any]
    expected: Any
    answer: str
    score: float
    reason: str
    failed: bool


class PromptEvaluation(TypedDict):
    """The mean score of a version, with its 95% confidence interval from ``low`` to ``high``.

    ``against``, ``difference`` and ``verdict`` are null if there is no run to compare with.
    """

    version: str
    score: float
    low: float
    high: float
    failed: int
    cases: int
    model: str
    against: str | None
    difference: float | None
    verdict: str | None
    answers: list[PromptCaseResult]
