"""Applies a project's ``findings`` setting, which acknowledges codes or makes them errors."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from tondo.features.findings.finding import Finding, Severity
from tondo.features.values.project_file import read_project_section

ALL_WARNINGS = "all"


def with_severities(findings: Iterable[Finding], spec: Mapping[str, Any]) -> list[Finding]:
    """Returns the findings with the severities that a project's spec gives them."""
    setting = spec.get("findings")
    if not isinstance(setting, Mapping):
        return list(findings)
    return [Finding(f.code, f.message, f.hint, f.subject, _severity(f, setting)) for f in findings]


def with_local_severities(findings: list[Finding], path: Path | None = None) -> list[Finding]:
    """Applies the project file that ``path`` belongs to, by default the working directory's."""
    return findings and with_severities(findings, read_project_section("spec", path))


def _severity(finding: Finding, setting: Mapping[str, Any]) -> Severity:
    if _is_selected(finding, setting.get("acknowledge")):
        return "acknowledged"
    return "error" if _is_selected(finding, setting.get("error")) else finding.severity


def _is_selected(finding: Finding, selectors: object) -> bool:
    # The file may not have been validated yet; `tondo plan` reports its mistakes.
    for selector in selectors if isinstance(selectors, list | tuple) else ():
        code, _, pattern = str(selector).partition(":")
        has_code = code == finding.code or (code, finding.severity) == (ALL_WARNINGS, "warning")
        if has_code and fnmatchcase(finding.subject, pattern or "*"):
            return True
    return False
