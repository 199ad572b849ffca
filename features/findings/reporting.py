"""Shows findings to the user: as Python warnings, or through the command that is running."""

from __future__ import annotations

import sys
import traceback
import warnings
from collections.abc import Iterable, Mapping
from contextvars import ContextVar
from functools import lru_cache
from typing import Any

from tondo.features.errors import TondoError
from tondo.features.findings.finding import Finding
from tondo.features.findings.severities import with_local_severities

collected_findings: ContextVar[list[Finding] | None] = ContextVar("tondo_findings", default=None)
"""Set while a command runs, which prints the findings together."""


class TondoWarning(UserWarning):
    """A ``finding`` as a Python warning. Its text starts with the code, for warning filters."""

    def __init__(self, finding: Finding) -> None:
        super().__init__(finding)
        self.finding = finding

    def __str__(self) -> str:
        code = getattr(self.finding, "code", "")  # `warnings.warn(text, TondoWarning)` has none
        return f"{code}: {self.finding}".removeprefix(": ")


class FindingError(TondoError):
    """The project treats a finding as an error. ``result`` is that of the work, if it was done."""

    result: Mapping[str, Any] | None = None


def report_findings(findings: Iterable[Finding]) -> None:
    """Issues a warning for each finding that is one. Raises FindingError for an error."""
    rated = with_local_severities(list(findings))
    if (collected := collected_findings.get()) is not None:
        collected += rated
        return
    for finding in rated:
        if finding.severity == "warning":
            warnings.warn(TondoWarning(finding), stacklevel=_caller_level())
    raise_errors(rated)


def raise_errors(findings: Iterable[Finding], outcome: str = "finished, but") -> None:
    """Raises FindingError if any finding is an error. ``outcome`` begins its message."""
    if errors := [finding for finding in findings if finding.severity == "error"]:
        codes = ", ".join(sorted({finding.code for finding in errors}))
        details = [each for each in errors if each not in (collected_findings.get() or ())]
        raise FindingError(
            "\n".join([f"{outcome} the project treats findings as errors: {codes}", *details]),
            "Fix them, or list them under findings.acknowledge in project.yaml and apply it.",
        )


@lru_cache(maxsize=1_024)
def warn_once_about_nan(name: str, column: str) -> None:
    """Warns that NaN in a dictionary is not a missing value."""
    message = f"{name}[{column!r}] is NaN, which in a dictionary is a float and not null"
    hint = "For a missing number, pass None, or the pandas row itself instead of row.to_dict()."
    report_findings([Finding("nan-values", message, hint, column)])


def _caller_level() -> int:
    """Returns the ``stacklevel`` of the user's code, so that a warning shows their line."""
    frames = traceback.walk_stack(sys._getframe(1))
    modules = (frame.f_globals.get("__name__", "") for frame, _ in frames)
    return next((n for n, name in enumerate(modules, 1) if not name.startswith("tondo.")), 1)
