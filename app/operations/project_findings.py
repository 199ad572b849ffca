"""Gives the findings in an operation's result the severities that its project has chosen."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from tondo.app.errors import TondoError
from tondo.app.installation.compose import Platform
from tondo.app.operations.project_lookup import projects_in_path
from tondo.features.findings.results import read_findings, set_findings
from tondo.features.findings.severities import with_severities

_NESTED_RESULTS = frozenset({"backtest", "kept", "registered", "result", "upstream"})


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


def find_project_spec(
    platform: Platform, path_params: Mapping[str, str], body: object
) -> Mapping[str, Any]:
    """Returns the applied spec of the project whose resource a request names, or {}."""
    with suppress(TondoError), platform.catalog() as catalog:
        if service := getattr(body, "service", "") or getattr(body, "features", ""):
            path_params = {"service": platform.resolve_name("FeatureService", service)}
        for name in sorted(projects_in_path(platform, path_params)):
            if project := catalog.find("Project", name):
                return project.resource.spec
    return {}
