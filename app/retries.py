"""Exponential backoff for retries."""

from __future__ import annotations


def backoff(retries: int, initial: int, maximum: int) -> int:
    """Returns the delay (µs): ``initial``, doubled per retry and capped at ``maximum``."""
    return min(initial << min(max(retries, 0), 30), maximum)
