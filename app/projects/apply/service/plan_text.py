"""The wording of plans and diffs, for the terminal and for notebooks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from tondo.app.catalog.difference_text import format_differences
from tondo.app.reports.summary import Summary
from tondo.app.reports.text import Table

if TYPE_CHECKING:
    from tondo.app.catalog.results import ResourceAction, ResourceDiff

_ACTION_SYMBOLS = {"create": "+", "meaning": "~", "text": "=", "delete": "-", "unchanged": " "}
_ACTION_LABELS = {
    "create": "new",
    "meaning": "behavior changed",
    "text": "edited, behavior unchanged",
    "delete": "removed from the project",
    "unchanged": "unchanged",
}
_COUNT_LABELS = {
    "create": "to create",
    "meaning": "with behavior changes",
    "text": "with text-only changes",
    "delete": "to delete",
    "unchanged": "unchanged",
}
_APPLIED_LABELS = _COUNT_LABELS | {"create": "created", "delete": "deleted"}
_MAX_DETAILS = 6


def format_heading(change: ResourceAction) -> str:
    """Names a resource and what happens to it."""
    symbol, label = _ACTION_SYMBOLS[change["action"]], _ACTION_LABELS[change["action"]]
    return f"{symbol} {change['kind']}/{change['name']}  {label}"


def format_fields(change: ResourceDiff) -> list[str]:
    """Returns a line for each field, function and nested definition that differs."""
    fields = () if change["action"] == "delete" else format_differences(change["fields"])
    return [*fields, *change.get("code", ()), *(f"through {part}" for part in change["parts"])]


def format_totals(counts: Mapping[str, int], *, is_applied: bool = False) -> str:
    """Formats the number of resources for each action."""
    labels = _APPLIED_LABELS if is_applied else _COUNT_LABELS
    totals = [f"{count} {labels[action]}" for action, count in counts.items() if count]
    return ", ".join(totals) or "nothing to apply"


def summarize_plan(plan: Mapping[str, Any], *, is_applied: bool) -> Summary:
    """Summarizes a ``ChangeSet`` or a ``ProjectDiff``."""
    changes, rows = plan["changes"], []
    for change in (each for each in changes if each["action"] != "unchanged"):
        details = format_fields(change) if "fields" in change else change["consequences"]
        if omitted := len(details[_MAX_DETAILS:]):
            details = [*details[:_MAX_DETAILS], f"… and {omitted:,} more"]
        address = f"{change['kind']}/{change['name']}"
        rows.append([address, _ACTION_LABELS[change["action"]], ";\n".join(details)])
    counts = plan.get("counts") or Counter(change["action"] for change in changes)
    return Summary(
        f"{'Applied' if is_applied else 'Plan'}: {format_totals(counts, is_applied=is_applied)}",
        table=Table(["Resource", "Change", "Details"], rows),
    )
