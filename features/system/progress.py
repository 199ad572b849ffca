"""The progress callback for long-running operations."""

from __future__ import annotations

from collections.abc import Callable

ProgressCallback = Callable[[str, int, int], None]
"""A callback that receives (step, completed, total). Both counts are 0 if progress is unknown.

Details that change during the step follow a colon: ``train: auc 0.7123``.
"""


def ignore_progress(label: str, completed_count: int, total: int) -> None:
    """Discards progress reports."""
