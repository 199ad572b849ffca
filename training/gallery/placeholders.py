"""Numbered SQL placeholders (``$1``, ``$2``, ...), which SQLite and PostgreSQL both accept."""

from __future__ import annotations


def placeholders(count: int, start: int = 1) -> str:
    """Returns ``count`` comma-separated placeholders, numbered from ``start``."""
    return ", ".join(f"${number}" for number in range(start, start + count))


class BindParameters:
    """Collects bind parameters for a SQL statement that is built from several parts.

    The parts can be joined in any order, but PostgreSQL requires every placeholder to be used.
    """

    def __init__(self) -> None:
        self.values: list[object] = []

    def bind(self, *values: object) -> str:
        """Adds values and returns their placeholders, separated by commas."""
        start = len(self.values) + 1
        self.values.extend(values)
        return placeholders(len(values), start)
