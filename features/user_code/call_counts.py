"""Counts the rows that functions were called for, and those for which they failed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

from tondo.features.user_code.specs import FunctionSpec


@dataclass(frozen=True, slots=True)
class CallCounts:
    """The numbers of all rows and of failed rows, by function."""

    rows: Counter[FunctionSpec] = field(default_factory=Counter)
    failed: Counter[FunctionSpec] = field(default_factory=Counter)

    def add(self, other: CallCounts) -> None:
        """Adds the counts of another task."""
        self.rows.update(other.rows)
        self.failed.update(other.failed)


_counts: ContextVar[CallCounts | None] = ContextVar("call_counts", default=None)


@contextmanager
def count_calls() -> Iterator[CallCounts]:
    """Counts this thread's calls inside the block, except those in a nested block."""
    counts = CallCounts()
    token = _counts.set(counts)
    try:
        yield counts
    finally:
        _counts.reset(token)


def record_calls(spec: FunctionSpec, rows: int, failed: int) -> None:
    """Adds to the enclosing ``count_calls``, if there is one."""
    if (counts := _counts.get()) is not None:
        counts.rows[spec] += rows
        counts.failed[spec] += failed
