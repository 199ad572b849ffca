"""Describes operation calls for the audit log."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from pydantic import BaseModel

from tondo.app.catalog.kinds import parse_kind
from tondo.app.catalog.names import STORED
from tondo.app.catalog.run_phases import CANCELLED
from tondo.app.errors import TondoError
from tondo.app.installation.audit_log.entries import DONE, DRY_RUN, FAILED
from tondo.app.installation.audit_log.record import PLATFORM_KIND
from tondo.app.installation.stores.metadata import MetadataStores

_KIND_BY_PARAMETER = {
    "adapter": "Adapter",
    "deployment": "Deployment",
    "experiment": "Experiment",
    "key": "Key",
    "monitor": "Monitor",
    "run": "Run",
    "schedule": "Schedule",
    "service": "FeatureService",
    "source": "Source",
    "view": "FeatureView",
}
"""The resource kind of each path parameter."""
_PRIVATE_FIELDS = ("code",)
_MAX_VALUE_LENGTH, _MAX_SUMMARY_LENGTH = 200, 500


def audit_subject(
    platform: MetadataStores,
    route: str,
    path_params: Mapping[str, str],
    body: BaseModel | None,
    kind: str = "",
) -> tuple[str, str]:
    """Returns the kind and name of the resource that a call changes.

    Args:
        platform: Used to resolve project-scoped names.
        route: The operation's route template.
        path: The route's path parameters.
        body: The request body, if any.
        kind: The operation's declared resource kind, if any. Models have no kind.
    """
    area, name = route.split("/")[1], getattr(body, "name", "") or getattr(body, "table", "")
    if kind:
        return kind, next(
            iter(path_params.values()), name or (area if kind == PLATFORM_KIND else "all")
        )
    with suppress(TondoError):  # the call itself reports an invalid name
        if "kind" in path_params:
            return parse_kind(path_params["kind"]), path_params["name"]
        if address := getattr(body, "resource", ""):
            kind, _, name = address.partition("/")
            return parse_kind(kind), platform.resolve_name(parse_kind(kind), name)
        if family := getattr(body, "family", ""):
            return "", platform.resolve_name("ModelFamily", family)
    if "alias" in path_params:
        return "", f"{path_params['family']}@{path_params['alias']}"
    if model := path_params.get("reference") or path_params.get("family"):
        return "", model
    if argument := next(
        (parameter for parameter in path_params if parameter in _KIND_BY_PARAMETER), ""
    ):
        return _KIND_BY_PARAMETER[argument], path_params[argument]
    if area == "keys":
        return "Key", name or "all"
    has_project = platform.project not in ("", STORED)
    return ("Project", platform.project) if has_project else (PLATFORM_KIND, area)


def summarize_request(body: BaseModel | None) -> str:
    """Summarizes a request's fields, omitting definitions, code, rows and folders."""
    fields = {} if body is None else body.model_dump(by_alias=True, exclude_unset=True)
    excluded_fields = ("name", "table", *_PRIVATE_FIELDS)
    parts = [
        f"{n}={_summarize_value(value)}"
        for n, value in fields.items()
        if value and n not in excluded_fields
    ]
    return ", ".join(parts)[:_MAX_SUMMARY_LENGTH]


def call_outcome(operation: str, body: BaseModel | None, result: Any) -> tuple[str, str]:
    """Returns the audit outcome and reason for a call that did not raise.

    The outcome is still FAILED if the result reports a problem.
    """
    if getattr(body, "dry_run", False):
        return DRY_RUN, ""
    if operation == "cancel" and result["phase"] != CANCELLED:
        return FAILED, f"the run was not canceled: its phase is {result['phase']}"
    rows = [row for row in result if isinstance(row, Mapping)] if isinstance(result, list) else []
    if problems := [row["problem"] for row in rows if row.get("problem")]:
        return FAILED, f"{len(problems)} of {len(rows)} failed: {problems[0]}"
    return DONE, ""


def _summarize_value(value: Any) -> str:
    if isinstance(value, dict) or (isinstance(value, list) and isinstance(value[0], dict)):
        return f"({len(value)})"
    values = value if isinstance(value, list) else [value]
    return " ".join(str(item).rpartition("/")[2] for item in values)[:_MAX_VALUE_LENGTH]
