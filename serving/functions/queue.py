"""Queues the calls of one function, and groups them into messages for its processes."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from time import monotonic
from typing import NamedTuple

from tondo.features.online.reads.function_calls import CallBatch, CallFailure

MAX_WAITERS, MAX_SUSPECT_WAITERS = 112, 16
"""The limits behind a slow function, which leave half of a replica's connections to others."""
_MAX_BURST = 1_024
_SLOW_QUEUE_S = 0.25


class QueuedRow(NamedTuple):
    """One call. ``crashes`` counts the processes that exited while they ran it."""

    batch: CallBatch
    position: int
    crashes: int = 0

    @property
    def is_needed(self) -> bool:
        """Whether its request still waits for it."""
        return self.batch.needs(self.position)


@dataclass(slots=True)
class _Entry:
    rows: deque[QueuedRow]
    runs_singly: bool
    queued_at: float = field(default_factory=monotonic)


class CallQueue:
    """A bounded queue in which requests take turns. Not thread-safe."""

    def __init__(self, max_waiters: int) -> None:
        self._max_waiters = max_waiters
        self._entries = deque[_Entry]()

    def has_work(self) -> bool:
        """Whether a request waits for any queued call. Drops leading calls that nobody needs."""
        while self._entries:
            rows = self._entries[0].rows
            while rows and not rows[0].is_needed:
                rows.popleft()
            if rows:
                return True
            self._entries.popleft()
        return False

    def is_full(self) -> bool:
        """Whether to reject requests. A queue that moves quickly may be longer."""
        if not self.has_work() or len(self._entries) < self._max_waiters:
            return False
        is_slow = monotonic() - self._entries[0].queued_at > _SLOW_QUEUE_S
        return is_slow or len(self._entries) >= _MAX_BURST

    def add(self, batch: CallBatch) -> None:
        """Queues a request's calls."""
        rows = deque(QueuedRow(batch, position) for position in range(len(batch.rows)))
        self._entries.append(_Entry(rows, runs_singly=False))

    def retry(self, rows: Iterable[QueuedRow], *, singly: bool) -> None:
        """Queues calls again. If they run ``singly``, a failure shows which one is at fault."""
        rows_by_batch: dict[CallBatch, deque[QueuedRow]] = {}
        for row in rows:
            rows_by_batch.setdefault(row.batch, deque()).append(row)
        self._entries += (_Entry(each, singly) for each in rows_by_batch.values())

    def take(self, max_rows: int) -> list[QueuedRow]:
        """Removes the calls for one message. The rest of a large request goes to the back."""
        rows: list[QueuedRow] = []
        while len(rows) < max_rows and self.has_work():
            if rows and self._entries[0].runs_singly:
                break
            entry = self._entries.popleft()
            count = 1 if entry.runs_singly else min(max_rows - len(rows), len(entry.rows))
            rows += (entry.rows.popleft() for _ in range(count))
            if entry.rows:
                self._entries.append(_Entry(entry.rows, entry.runs_singly))
            if entry.runs_singly:
                break
        return rows

    def shed(self, failure: CallFailure) -> None:
        """Fails the newest requests of a burst that has turned out to be too slow."""
        while len(self._entries) > self._max_waiters and self.is_full():
            self._fail_newest(failure)

    def fail_all(self, failure: CallFailure) -> None:
        """Fails and removes all queued calls."""
        while self._entries:
            self._fail_newest(failure)

    def _fail_newest(self, failure: CallFailure) -> None:
        for row in self._entries.pop().rows:
            row.batch.resolve(row.position, failure)
