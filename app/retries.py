"""Exponential backoff for retries."""

from __future__ import annotations


def backoff_delay(retries: int, initial_us: int, max_us: int) -> int:
    """Returns the delay (µs): ``initial_us``, doubled per retry and capped at ``max_us``."""
    return min(initial_us << min(max(retries, 0), 30), max_us)
