"""Results of ``tondo status``, ``tondo doctor`` and ``tondo logs``."""

from dataclasses import dataclass
from typing import Any, TypedDict


class ProcessStatus(TypedDict):
    """The desired and actual state of a process or deployment, and why they differ."""

    process: str
    desired: str
    running: str
    why: str


class DoctorFinding(TypedDict):
    """The result of one health check. ``state`` is ``ok``, ``notice`` or ``broken``."""

    check: str
    state: str
    found: str
    hint: str


@dataclass(frozen=True, slots=True)
class CheckOutcome:
    """The result of one check; ``state`` is ok, notice or broken."""

    check: str
    state: str
    found: str
    hint: str = ""

    def data(self) -> DoctorFinding:
        """Returns the finding as a JSON-serializable dict."""
        return {"check": self.check, "state": self.state, "found": self.found, "hint": self.hint}


class NextStep(TypedDict):
    """A suggested next step. ``command`` is empty if there is no suggestion."""

    command: str


class LogEntry(TypedDict):
    """A log line or a logged prediction. ``about`` contains any additional structured fields."""

    at: str
    source: str
    node: str
    level: str
    text: str
    about: dict[str, Any]


DRAINING_PREFIX = "model "
"""Row name prefix for models whose deployment was deleted."""


def is_draining_row(process: str, model: str) -> bool:
    """Returns whether a status row refers to a model whose deployment was deleted.

    If ``model`` is empty, any such model matches.
    """
    return process == DRAINING_PREFIX + model if model else process.startswith(DRAINING_PREFIX)
