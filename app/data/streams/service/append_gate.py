"""Delays the appends to a stream while an erasure needs its log exclusively."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager


class AppendGate:
    """A lock for each stream that appends share. Closing it takes priority over new appends."""

    def __init__(self) -> None:
        self._condition = threading.Condition()
        self._appends, self._closers = Counter[str](), Counter[str]()

    @contextmanager
    def appending(self, stream: str) -> Iterator[None]:
        """Waits until the gate is open, and keeps it from closing."""
        with self._condition:
            self._condition.wait_for(lambda: not self._closers[stream])
            self._appends[stream] += 1
        try:
            yield
        finally:
            self._release(self._appends, stream)

    @contextmanager
    def closed(self, stream: str) -> Iterator[None]:
        """Waits for the appends in flight, and delays new ones."""
        with self._condition:
            self._closers[stream] += 1
            self._condition.wait_for(lambda: not self._appends[stream])
        try:
            yield
        finally:
            self._release(self._closers, stream)

    def _release(self, counts: Counter[str], stream: str) -> None:
        with self._condition:
            counts[stream] -= 1
            self._condition.notify_all()
