"""Results of testing guardrail policies and detectors."""

from typing_extensions import TypedDict


class GuardrailOutcome(TypedDict):
    """What a policy does to a message; ``becomes`` is the text sent to the model, or the error."""

    outcome: str
    found: list[str]
    becomes: str


class GuardrailTestLine(GuardrailOutcome):
    """What a policy does to one line of a file, numbered from 1."""

    line: int


class DetectorAccuracy(TypedDict):
    """A detector ``found`` this many ``values``, and flagged ``wrong`` harmless ``texts``."""

    detector: str
    found: int
    values: int
    wrong: int
    texts: int
    data: str
