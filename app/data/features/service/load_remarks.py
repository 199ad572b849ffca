"""Warnings about the columns and rows that a load skipped."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings

if TYPE_CHECKING:
    from tondo.app.data.features.results.loading import IngestResult

_MAX_NAMES, _MAX_NAME_LENGTH = 10, 60


def skipped_column_warnings(columns: Mapping[str, str]) -> list[Finding]:
    """Describes the skipped columns, with one line per reason."""
    columns_by_reason: dict[str, list[str]] = {}
    for name, reason in columns.items():
        columns_by_reason.setdefault(reason, []).append(name)
    groups = [*columns_by_reason.items()]
    if len(groups) > _MAX_NAMES:  # a reason that quotes a value differs for each column
        other_names = [name for _, names in groups[_MAX_NAMES:] for name in names]
        groups[_MAX_NAMES:] = [("for the reasons, see leftOut in the JSON result", other_names)]
    return [
        Finding("skipped-columns", f"skipped {_list_names(names)}: {reason}", "", ", ".join(names))
        for reason, names in groups
    ]


def _list_names(names: Sequence[str]) -> str:
    text = ", ".join(
        name if len(name) <= _MAX_NAME_LENGTH else f"{name[:_MAX_NAME_LENGTH]}…"
        for name in names[:_MAX_NAMES]
    )
    return f"{text} and {len(names) - _MAX_NAMES:,} more" if names[_MAX_NAMES:] else text


def count_rejections(result: IngestResult) -> dict[str, int]:
    """Counts the rows that a load sent to the dead-letter table, by reason."""
    broken_rules = result.get("brokenRules", {})
    return {
        "with a future timestamp": result.get("refused", 0) - sum(broken_rules.values()),
        **{f"violating rule {name!r}": count for name, count in broken_rules.items()},
        "malformed": result.get("malformed", 0),
        "too late": result.get("late", 0),
    }


def rejection_warnings(result: IngestResult) -> Iterator[Finding]:
    """Yields a warning if a load sent rows to the dead-letter table."""
    counts = count_rejections(result)
    if reasons := [f"{count:,} {reason}" for reason, count in counts.items() if count > 0]:
        yield Finding(
            "rejected-rows",
            f"rows were sent to the dead-letter table for {result['table']}: {', '.join(reasons)}",
            subject=result["table"],
        )


def with_omissions(result: IngestResult) -> IngestResult:
    """Adds findings for the columns and rows that a load left out."""
    return with_findings(
        result, [*skipped_column_warnings(result["leftOut"]), *rejection_warnings(result)]
    )
