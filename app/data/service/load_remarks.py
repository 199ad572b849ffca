"""Warnings about the columns and rows that a load skipped."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tondo.app.data.results.loading import IngestResult


def skipped_column_warnings(columns: Mapping[str, str]) -> list[str]:
    """Describes the skipped columns, with one line per reason."""
    columns_by_reason: dict[str, list[str]] = {}
    for name, reason in columns.items():
        columns_by_reason.setdefault(reason, []).append(name)
    return [f"skipped {', '.join(names)}: {reason}" for reason, names in columns_by_reason.items()]


def rejection_warnings(result: IngestResult) -> Iterator[str]:
    """Yields a warning if a load sent rows to the dead-letter table."""
    broken_rules = result.get("brokenRules", {})
    counts = {
        "with a future timestamp": result.get("refused", 0) - sum(broken_rules.values()),
        **{f"violating rule {name!r}": count for name, count in broken_rules.items()},
        "malformed": result.get("malformed", 0),
        "too late": result.get("late", 0),
    }
    if reasons := [f"{count:,} {reason}" for reason, count in counts.items() if count > 0]:
        yield f"rows were sent to the dead-letter table for {result['table']}: {', '.join(reasons)}"
