"""Results of testing guardrail policies and detectors."""

from typing_extensions import TypedDict


class GuardrailOutcome(TypedDict):
    """A policy's result for a message. ``becomes`` is the model's input, or the error."""

    outcome: str
    found: list[str]
    becomes: str


class GuardrailTestLine(GuardrailOutcome):
    """A policy's result for one line of a file. Lines are numbered from 1."""

    line: int


class DetectorAccuracy(TypedDict):
    """True positives (``found`` of ``values``) and false positives (``wrong`` of ``texts``)."""

    detector: str
    found: int
    values: int
    wrong: int
    texts: int
    data: str
