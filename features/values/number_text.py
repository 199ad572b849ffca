"""Formats numbers for messages and tables."""

from __future__ import annotations


def format_score(value: float) -> str:
    """Formats a score with four decimals, or four significant digits if it is below 0.001."""
    return f"{value:.4g}" if 0 < abs(value) < 0.001 else f"{value:.4f}"


def format_row_count(count: int) -> str:
    """Formats a row count, such as ``1 row`` or ``1,200 rows``."""
    return f"{count:,} row{'s' * (count != 1)}"
