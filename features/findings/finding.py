"""The one type for what a check has found."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, fields
from typing import Literal, TypedDict

from tondo.features.errors import shorten
from tondo.features.findings.codes import NOTES

Severity = Literal["error", "warning", "note", "acknowledged"]


class FindingData(TypedDict):
    """A warning or note. ``code`` is stable, but the wording of ``message`` and ``hint`` is not."""

    code: str
    severity: Severity
    subject: str
    message: str
    hint: str


@dataclass(frozen=True, slots=True, init=False)
class Finding:
    """A warning or note. Those with the same text are equal, however a project rates them.

    Attributes:
        code: Its kind, from ``codes.py``.
        hint: What to do about it, or "".
        subject: The name of the column, feature, source or resource that it is about, or "".
            Several names are separated by ", ".
        severity: ``error`` for a proof, ``warning`` for a suspicion or ``note``, unless the
            project has changed it.
    """

    code: str = field(compare=False)
    message: str
    hint: str
    subject: str = field(compare=False)
    severity: Severity = field(compare=False)

    def __init__(
        self,
        code: str,
        message: str,
        hint: str = "",
        subject: str = "",
        severity: Severity | None = None,
    ) -> None:
        severity = severity or ("note" if code in NOTES else "warning")
        values = code, shorten(message), shorten(hint), subject, severity
        for each, value in zip(fields(self), values, strict=True):
            object.__setattr__(self, each.name, value)

    def __str__(self) -> str:
        return f"{self.message.removesuffix('.')}. {self.hint}" if self.hint else self.message

    def about(self, subject: str, prefix: str = "") -> Finding:
        """Puts ``prefix`` before the message, and sets the subject unless it has one already."""
        subject = self.subject or subject
        return Finding(self.code, prefix + self.message, self.hint, subject, self.severity)

    def reworded(self, edit: Callable[[str], str]) -> Finding:
        """Applies ``edit`` to the message and to the hint."""
        return Finding(self.code, edit(self.message), edit(self.hint), self.subject, self.severity)

    def as_warning(self) -> Finding:
        """Returns a proof as a warning, for what is already stored and cannot be refused."""
        severity = "warning" if self.severity == "error" else self.severity
        return Finding(self.code, self.message, self.hint, self.subject, severity)

    def data(self) -> FindingData:
        """Returns it as JSON data. ``Finding(**data)`` is the inverse."""
        return {
            "code": self.code,
            "severity": self.severity,
            "subject": self.subject,
            "message": self.message,
            "hint": self.hint,
        }


def run_checks[Context](
    checks: Iterable[Callable[[Context], Iterable[Finding]]], context: Context
) -> list[Finding]:
    """Returns the distinct findings of a list of checks."""
    return list(dict.fromkeys(finding for check in checks for finding in check(context)))


def only_new_proofs(
    findings: Sequence[Finding], find_applied: Callable[[], Iterable[Finding]]
) -> list[Finding]:
    """Turns the proofs that also hold for what is applied into warnings: its meaning must stay."""
    has_proof = any(each.severity == "error" for each in findings)
    applied = set(find_applied() if has_proof else ())
    return [each.as_warning() if each in applied else each for each in findings]
