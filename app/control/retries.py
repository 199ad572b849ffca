"""Tells timeouts from real failures, and says how long to wait before a retry."""

from __future__ import annotations

import re

_TIMEOUT = re.compile(
    r"timed out|TimeoutError|not loaded in time|(did|does) not (answer|finish|respond)"
    r"|stopped before|\(signal 9\)",
    re.IGNORECASE,
)


def is_timeout(reason: str) -> bool:
    """Whether a failure may be due to load or an outage, and so says nothing about its subject.

    Reasons from replicas, child processes and jobs arrive as text only. A process that the kernel
    killed for memory counts too.
    """
    return _TIMEOUT.search(reason) is not None


def backoff(retries: int, first: int, longest: int) -> int:
    """The pause (µs) after so many retries: ``first``, doubled each time up to ``longest``."""
    return min(first << min(max(retries, 0), 30), longest)
