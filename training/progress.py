"""Progress reporting for long-running operations."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Progress:
    """A step's progress and latest metrics.

    ``done`` and ``total`` count units of work, such as rounds. ``rows`` is the number of rows
    processed per unit. ``total`` and ``rows`` are 0 if unknown.
    """

    step: str
    done: int = 0
    total: int = 0
    numbers: Mapping[str, float] = field(default_factory=dict)
    rows: int = 0


ProgressReporter = Callable[[Progress], None]


def ignore_progress(progress: Progress) -> None:
    """Discards a progress update. This is the default progress callback."""
