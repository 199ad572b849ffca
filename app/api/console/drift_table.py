"""Arranges what a monitor found over time as a table with a row for each column."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

Data = dict[str, Any]
_CHECKS = 30
"""The number of checks that fit side by side."""


def course_of(results: Sequence[Data]) -> list[Data]:
    """The share of columns that drifted in each of the latest checks."""
    return [
        {"until": each["until"], "drifted": len(each["drifted"]), "compared": each["compared"]}
        for each in results[-_CHECKS:]
    ]


def drift_table(results: Sequence[Data], segment: str) -> Data:
    """The latest result for a segment, the most drifted columns first, with their earlier ones.

    ``strength`` is the difference as a multiple of the one that counts as drift.
    """
    if not results:
        return {"latest": None, "rows": [], "segments": [], "segment": ""}
    latest, shown = results[-1], results[-_CHECKS:]
    earlier: dict[tuple[str, int], Data] = {
        (each["column"], number): each
        for number, result in enumerate(shown)
        for each in result["columns"]
        if each["segment"] == segment
    }
    rows = [
        {
            **each,
            "strength": _strength(each),
            "hasPsi": _has_psi(each),
            "course": [
                {
                    "until": result["until"],
                    "strength": _strength(found),
                    "hasPsi": _has_psi(found),
                    **(found or {}),
                }
                for number, result in enumerate(shown)
                for found in [earlier.get((each["column"], number))]
            ],
        }
        for each in latest["columns"]
        if each["segment"] == segment
    ]
    return {
        "latest": latest,
        "rows": sorted(rows, key=lambda row: -(row["strength"] or 0.0)),
        "segments": sorted({each["segment"] for each in latest["columns"]}),
        "segment": segment,
    }


def _has_psi(column: Data | None) -> bool:
    """The threshold of a column without values is infinite, which JSON stores as null."""
    return column is not None and column["psiThreshold"] not in (None, float("inf"))


def _strength(column: Data | None) -> float | None:
    if column is None:
        return None
    names = ("psi", "outside", "commonestNew")
    pairs = ((column.get(name), column.get(f"{name}Threshold")) for name in names)
    return max((float(value / limit) for value, limit in pairs if value and limit), default=0.0)
