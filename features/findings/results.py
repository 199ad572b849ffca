"""Reads and writes the ``findings`` of JSON results."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, cast

from tondo.features.findings.finding import Finding

_TEXT_KEYS = ("remarks", "warnings")
"""Where the results that earlier releases stored have their findings as text."""


def read_findings(result: Mapping[str, Any]) -> list[Finding]:
    """Returns a result's findings. Those stored only as text get the code ``uncategorized``."""
    if "findings" in result:
        return [Finding(**data) for data in result["findings"]]
    return [Finding("uncategorized", text) for key in _TEXT_KEYS for text in result.get(key, ())]


def convert_stored[Result: Mapping[str, Any]](result: Result) -> Result:
    """Returns a stored result with ``findings`` in place of their text."""
    return set_findings(result, read_findings(result))


def with_findings[Result: Mapping[str, Any]](result: Result, findings: Iterable[Finding]) -> Result:
    """Returns a copy of a result with further findings, leaving out those that it already has."""
    return set_findings(result, [*read_findings(result), *findings])


def set_findings[Result: Mapping[str, Any]](result: Result, findings: Iterable[Finding]) -> Result:
    """Returns a copy of a result with only these findings."""
    data = [finding.data() for finding in dict.fromkeys(findings)]
    if not data and result.keys().isdisjoint(("findings", *_TEXT_KEYS)):
        return result
    others = {key: value for key, value in result.items() if key not in _TEXT_KEYS}
    return cast(Result, {**others, "findings": data})
