"""Remarks on what a load has left out, from the counts in its result."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tondo.app.data.results.loading import IngestResult


def left_out_remarks(columns: Mapping[str, str]) -> list[str]:
    """One line for each reason why columns were left out."""
    reasons: dict[str, list[str]] = {}
    for name, why in columns.items():
        reasons.setdefault(why, []).append(name)
    return [f"left out {', '.join(names)}: {why}" for why, names in reasons.items()]


def rejection_remarks(done: IngestResult) -> Iterator[str]:
    """Remarks on the rows that a load set aside."""
    rules = done.get("brokenRules", {})
    counts = {
        "from the future": done.get("refused", 0) - sum(rules.values()),
        **{f"against the rule {name!r}": count for name, count in rules.items()},
        "malformed": done.get("malformed", 0),
        "too late": done.get("late", 0),
    }
    if reasons := [f"{count:,} {why}" for why, count in counts.items() if count > 0]:
        yield f"rows went to the dead-letter table of {done['table']}: {', '.join(reasons)}"
