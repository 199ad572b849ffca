"""The lock that a stream processor shares with its background threads."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager


class FairLock:
    """A reentrant lock that threads acquire in the order in which they requested it.

    With an ``RLock``, a thread that has a backlog could reacquire it indefinitely.
    """

    def __init__(self) -> None:
        self._condition = threading.Condition()
        self._threads: deque[int] = deque()  # the first one holds the lock
        self._depth = 0

    def __enter__(self) -> None:
        thread = threading.get_ident()
        with self._condition:
            if thread not in self._threads:
                self._threads.append(thread)
                try:
                    self._condition.wait_for(lambda: self._threads[0] == thread)
                except KeyboardInterrupt:
                    self._threads.remove(thread)
                    self._condition.notify_all()
                    raise
            self._depth += 1

    def __exit__(self, *_: object) -> None:
        with self._condition:
            self._depth -= 1
            if not self._depth:
                self._threads.popleft()
                self._condition.notify_all()

    @contextmanager
    def released(self) -> Iterator[None]:
        """Releases the lock for a ``with`` block. The calling thread must hold it exactly once."""
        self.__exit__()
        try:
            yield
        finally:
            self.__enter__()
