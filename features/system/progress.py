"""The progress callback for long-running operations."""

from __future__ import annotations

from collections.abc import Callable

ProgressCallback = Callable[[str, int, int], None]
"""Takes the current step, how much of it is done, and the total; 0 of 0 means unknown.

Details that change during the step follow a colon: ``train: auc 0.7123``.
"""


def no_progress(what: str, done: int, total: int) -> None:
    """Discards progress reports."""
