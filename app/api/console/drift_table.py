"""Builds the table of a monitor's drift history, with one row per column."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypedDict

from tondo.app.monitoring.quality import ColumnDrift, DriftCheck

_MAX_CHECKS = 30
"""The maximum number of drift checks shown in the table."""


class DriftCount(TypedDict):
    """The number of drifted and compared columns in one drift check."""

    until: str
    drifted: int
    compared: int


class DriftCell(TypedDict):
    """One column's result in one drift check.

    ``strength`` and ``psi`` are None if the column was not compared.
    """

    until: str
    strength: float | None
    has_psi: bool
    psi: float | None
    drifted: bool


class DriftRow(ColumnDrift):
    """A drift table row: one column's latest result and its history (``course``)."""

    strength: float | None
    has_psi: bool
    course: list[DriftCell]


class DriftTable(TypedDict):
    """The table on a monitor's page; ``latest`` is None before the first check."""

    latest: DriftCheck | None
    rows: list[DriftRow]
    segments: list[str]
    segment: str


def drift_counts(results: Sequence[DriftCheck]) -> list[DriftCount]:
    """Returns the numbers of drifted and compared columns in each recent check."""
    return [
        {"until": check["until"], "drifted": len(check["drifted"]), "compared": check["compared"]}
        for check in results[-_MAX_CHECKS:]
    ]


def drift_table(results: Sequence[DriftCheck], segment: str) -> DriftTable:
    """Builds the drift history table for a segment, with the most drifted columns first.

    ``strength`` is the measured difference divided by the drift threshold.
    """
    if not results:
        return {"latest": None, "rows": [], "segments": [], "segment": ""}
    latest_check, recent_checks = results[-1], results[-_MAX_CHECKS:]
    history: dict[tuple[str, int], ColumnDrift] = {
        (column["column"], check_index): column
        for check_index, result in enumerate(recent_checks)
        for column in result["columns"]
        if column["segment"] == segment
    }
    rows: list[DriftRow] = [
        {
            **column,
            "strength": _drift_strength(column),
            "has_psi": _has_psi(column),
            "course": [
                {
                    "until": result["until"],
                    "strength": _drift_strength(past_result),
                    "has_psi": _has_psi(past_result),
                    "psi": past_result["psi"] if past_result else None,
                    "drifted": past_result is not None and past_result["drifted"],
                }
                for check_index, result in enumerate(recent_checks)
                for past_result in [history.get((column["column"], check_index))]
            ],
        }
        for column in latest_check["columns"]
        if column["segment"] == segment
    ]
    return {
        "latest": latest_check,
        "rows": sorted(rows, key=lambda row: -(row["strength"] or 0.0)),
        "segments": sorted({column["segment"] for column in latest_check["columns"]}),
        "segment": segment,
    }


def _has_psi(column: ColumnDrift | None) -> bool:
    """Checks whether a column has a finite PSI threshold.

    A column with no values has an infinite threshold, which JSON stores as null.
    """
    return column is not None and column["psiThreshold"] not in (None, float("inf"))


def _drift_strength(column: ColumnDrift | None) -> float | None:
    if column is None:
        return None
    values_and_limits = (
        (column["psi"], column["psiThreshold"]),
        (column.get("outside"), column.get("outsideThreshold")),
        (column.get("commonestNew"), column.get("commonestNewThreshold")),
    )
    return max(
        (float(value / limit) for value, limit in values_and_limits if value and limit), default=0.0
    )
