"""Shows findings to the user: as Python warnings, or through the command that is running."""

from __future__ import annotations

import glob
import json
import sys
import traceback
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from tondo.features.errors import BadInput
from tondo.features.findings.codes import ABOUT_DEFINITIONS, MEANINGS
from tondo.features.findings.finding import Finding
from tondo.features.findings.severities import with_local_severities, with_severities

collected_findings: ContextVar[list[Finding] | None] = ContextVar("tondo_findings", default=None)
"""Set while a command runs, which prints the findings together."""
_MAX_QUOTED_ERRORS = 6


@dataclass(frozen=True, slots=True)
class FindingRules:
    """Whose settings decide which findings stop the running operation.

    Attributes:
        applied_spec: Returns the spec of the project whose resource the operation names.
        reads_project_file: Whether the working directory is the user's, so its project counts too.
        quotes_rows: False where errors go to logs, which an erasure does not reach.
    """

    applied_spec: Callable[[], Mapping[str, Any]] = dict
    reads_project_file: bool = True
    quotes_rows: bool = True

    def rate(self, findings: Iterable[Finding]) -> list[Finding]:
        """Returns the findings with the severities that the project gives them."""
        rated = list(dict.fromkeys(findings))
        rated = rated and with_severities(rated, self.applied_spec())
        return with_local_severities(rated) if self.reads_project_file else rated


_DEFAULT_RULES = FindingRules()
finding_rules: ContextVar[FindingRules] = ContextVar("tondo_finding_rules", default=_DEFAULT_RULES)


class TondoWarning(UserWarning):
    """A ``finding`` as a Python warning. Its text starts with the code, for warning filters."""

    def __init__(self, finding: Finding) -> None:
        super().__init__(finding)
        self.finding = finding

    def __str__(self) -> str:
        code = getattr(self.finding, "code", "")  # `warnings.warn(text, TondoWarning)` has none
        return f"{code}: {self.finding}".removeprefix(": ")


class FindingError(BadInput):
    """A finding is a proof, or the project's error. ``result`` is that of work that only reads."""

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


def stop_on_errors(findings: Iterable[Finding], outcome: str = "nothing was changed") -> None:
    """Raises FindingError for a proof or a project's error. Call it before the commit."""
    rules = finding_rules.get()
    rated = rules.rate(findings)
    raise_errors(rated if rules.quotes_rows else map(_without_rows, rated), outcome)


def raise_errors(
    findings: Iterable[Finding], outcome: str = "the result is not to be used"
) -> None:
    """Raises FindingError if any finding is rated as an error. ``outcome`` begins its message."""
    if not (errors := [finding for finding in findings if finding.severity == "error"]):
        return
    codes = ", ".join(sorted({finding.code for finding in errors}))
    unseen = [each for each in errors if each not in (collected_findings.get() or ())]
    quoted = unseen[:_MAX_QUOTED_ERRORS]
    lines = [f"{outcome}, because of {codes}", *(each.message for each in quoted)]
    if unseen != quoted:
        lines.append(f"and {len(unseen) - len(quoted):,} more")
    fixes = dict.fromkeys(each.hint for each in quoted if each.hint)
    raise FindingError("\n".join(lines), "\n".join([*fixes, _acknowledgement_hint(errors)]))


def _acknowledgement_hint(errors: Sequence[Finding]) -> str:
    selectors = [
        f"{each.code}:{glob.escape(subject)}".removesuffix(":")
        for each in errors
        for subject in each.subject.split(", ")
    ]
    if len(set(selectors)) > _MAX_QUOTED_ERRORS:
        selectors = [each.code for each in errors]
    setting = f"findings: {{acknowledge: {json.dumps([*dict.fromkeys(selectors)])}}}"
    return f"If this is intended, put it under spec in project.yaml, and apply that: {setting}"


def _without_rows(finding: Finding) -> Finding:
    if finding.code in ABOUT_DEFINITIONS:
        return finding
    message = f"{finding.subject}: {MEANINGS[finding.code]}".removeprefix(": ")
    hint = "Run the command yourself to see the details."
    return Finding(finding.code, message, hint, finding.subject, finding.severity)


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
