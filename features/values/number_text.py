"""Formats numbers for messages and tables."""

from __future__ import annotations


def score_text(value: float) -> str:
    """Four decimals, or four significant digits for a value that would show fewer than two."""
    return f"{value:.4g}" if 0 < abs(value) < 0.001 else f"{value:.4f}"
