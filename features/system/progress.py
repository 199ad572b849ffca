"""The callback through which long work reports its progress."""

from __future__ import annotations

from collections.abc import Callable

Advance = Callable[[str, int, int], None]
"""Takes the current step, how much of it is done, and the total; 0 of 0 means unknown.

What changes while the step lasts comes after a colon: ``train: auc 0.7123``.
"""


def no_progress(what: str, done: int, total: int) -> None:
    """Discards progress reports."""
