"""Results of testing guardrail policies and detectors."""

from typing import TypedDict


class GuardrailOutcome(TypedDict):
    """The result of applying a guardrail policy to a message.

    ``becomes`` is the text that the model would receive, or the error if the message is rejected.
    """

    outcome: str
    found: list[str]
    becomes: str


class GuardrailTestLine(GuardrailOutcome):
    """A policy's result for one line of a file. Lines are numbered from 1."""

    line: int


class DetectorAccuracy(TypedDict):
    """A detector's accuracy on a benchmark dataset.

    ``found`` counts true positives out of ``values``, and ``wrong`` counts false positives out of
    ``texts``.
    """

    detector: str
    found: int
    values: int
    wrong: int
    texts: int
    data: str
