"""Findings in JSON results: as data under ``findings``, and as text under an older key."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, TypeVar, cast

from tondo.features.findings.finding import Finding

Result = TypeVar("Result", bound=Mapping[str, Any])


def read_findings(result: Mapping[str, Any]) -> list[Finding]:
    """Returns a result's findings. Those from earlier releases get the code ``uncategorized``."""
    texts = (*result.get("remarks", ()), *result.get("warnings", ()))
    if texts and "findings" in result:
        return [Finding(**data) for data in result["findings"]]
    return [Finding("uncategorized", text) for text in texts]


def with_findings(result: Result, findings: Iterable[Finding]) -> Result:
    """Returns a copy of a result with further findings, leaving out those that it already has."""
    return set_findings(result, [*read_findings(result), *findings])


def set_findings(result: Result, findings: Iterable[Finding]) -> Result:
    """Returns a copy of a result with only these findings."""
    key = "warnings" if "warnings" in result else "remarks"
    distinct = list(dict.fromkeys(findings))
    if not distinct and key not in result:
        return result
    data = [finding.data() for finding in distinct]
    return cast(Result, {**result, key: [*map(str, distinct)], "findings": data})
