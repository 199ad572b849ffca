"""Says how long to wait before a retry."""

from __future__ import annotations


def backoff(retries: int, first: int, longest: int) -> int:
    """The pause (µs) after so many retries: ``first``, doubled each time up to ``longest``."""
    return min(first << min(max(retries, 0), 30), longest)
