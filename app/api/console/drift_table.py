"""Arranges what a monitor found over time as a table with a row for each column."""

from __future__ import annotations

from collections.abc import Sequence

from typing_extensions import TypedDict

from tondo.app.monitoring.results.drift import ColumnDrift, DriftCheck

_CHECKS = 30
"""The number of checks that fit side by side."""


class DriftCount(TypedDict):
    """How many of the compared columns drifted in one check."""

    until: str
    drifted: int
    compared: int


class DriftCell(TypedDict):
    """A column in one check; ``strength`` and ``psi`` are None if it was not compared."""

    until: str
    strength: float | None
    has_psi: bool
    psi: float | None
    drifted: bool


class DriftRow(ColumnDrift):
    """A column's latest result, with its history in ``course``."""

    strength: float | None
    has_psi: bool
    course: list[DriftCell]


class DriftTable(TypedDict):
    """The table on a monitor's page; ``latest`` is None before the first check."""

    latest: DriftCheck | None
    rows: list[DriftRow]
    segments: list[str]
    segment: str


def course_of(results: Sequence[DriftCheck]) -> list[DriftCount]:
    """The share of columns that drifted in each of the latest checks."""
    return [
        {"until": each["until"], "drifted": len(each["drifted"]), "compared": each["compared"]}
        for each in results[-_CHECKS:]
    ]


def drift_table(results: Sequence[DriftCheck], segment: str) -> DriftTable:
    """The latest result for a segment, the most drifted columns first, with their earlier ones.

    ``strength`` is the difference as a multiple of the one that counts as drift.
    """
    if not results:
        return {"latest": None, "rows": [], "segments": [], "segment": ""}
    latest, shown = results[-1], results[-_CHECKS:]
    earlier: dict[tuple[str, int], ColumnDrift] = {
        (each["column"], number): each
        for number, result in enumerate(shown)
        for each in result["columns"]
        if each["segment"] == segment
    }
    rows: list[DriftRow] = [
        {
            **each,
            "strength": _strength(each),
            "has_psi": _has_psi(each),
            "course": [
                {
                    "until": result["until"],
                    "strength": _strength(found),
                    "has_psi": _has_psi(found),
                    "psi": found["psi"] if found else None,
                    "drifted": found is not None and found["drifted"],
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


def _has_psi(column: ColumnDrift | None) -> bool:
    """The threshold of a column without values is infinite, which JSON stores as null."""
    return column is not None and column["psiThreshold"] not in (None, float("inf"))


def _strength(column: ColumnDrift | None) -> float | None:
    if column is None:
        return None
    pairs = (
        (column["psi"], column["psiThreshold"]),
        (column.get("outside"), column.get("outsideThreshold")),
        (column.get("commonestNew"), column.get("commonestNewThreshold")),
    )
    return max((float(value / limit) for value, limit in pairs if value and limit), default=0.0)
