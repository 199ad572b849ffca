"""Applies a project's ``findings`` setting, which acknowledges codes or makes them errors."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from tondo.features.findings.finding import Finding, Severity
from tondo.features.findings.results import read_findings, set_findings
from tondo.features.values.project_file import read_project_section

ALL_WARNINGS = "all"
_NESTED_RESULTS = frozenset({"backtest", "kept", "registered", "result", "upstream"})


def with_severities(findings: Iterable[Finding], spec: Mapping[str, Any]) -> list[Finding]:
    """Returns the findings with the severities that a project's spec gives them."""
    setting = spec.get("findings")
    if not isinstance(setting, Mapping):
        return list(findings)
    return [Finding(f.code, f.message, f.hint, f.subject, _severity(f, setting)) for f in findings]


def with_project_severities(result: Any, get_spec: Callable[[], Mapping[str, Any]]) -> Any:
    """Applies a project's spec, which is read only if the result has findings."""
    if not isinstance(result, dict):
        return result
    for key in _NESTED_RESULTS & result.keys():
        if isinstance(part := result[key], list):
            result = {**result, key: [with_project_severities(each, get_spec) for each in part]}
        else:
            result = {**result, key: with_project_severities(part, get_spec)}
    if "findings" in result and (findings := read_findings(result)):
        return set_findings(result, with_severities(findings, get_spec()))
    return result


def with_local_severities(findings: list[Finding], path: Path | None = None) -> list[Finding]:
    """Applies the project file that ``path`` belongs to, by default the working directory's."""
    return findings and with_severities(findings, read_project_section("spec", path))


def _severity(finding: Finding, setting: Mapping[str, Any]) -> Severity:
    subjects = finding.subject.split(", ")
    if all(_is_selected(finding, each, setting.get("acknowledge")) for each in subjects):
        return "acknowledged"
    is_error = any(_is_selected(finding, each, setting.get("error")) for each in subjects)
    return "error" if is_error else finding.severity


def _is_selected(finding: Finding, subject: str, selectors: object) -> bool:
    # The file may not have been validated yet; `tondo plan` reports its mistakes.
    for selector in selectors if isinstance(selectors, list | tuple) else ():
        code, _, pattern = str(selector).partition(":")
        has_code = code == finding.code or (code, finding.severity) == (ALL_WARNINGS, "warning")
        if has_code and fnmatchcase(subject, pattern or "*"):
            return True
    return False
