"""Reads a store through a circuit breaker, and within the deadline of the request."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from tondo.features.durations import MILLISECOND, SECOND
from tondo.features.errors import DeadlinePassed
from tondo.features.online.store import EntityKey, Found, OnlineReads, Version
from tondo.features.system.breaker import Breaker
from tondo.features.system.deadline import ENDLESS, current_deadline

Answer = TypeVar("Answer")
_THREADS = 16
_LONGEST = 800 * MILLISECOND
"""The longest wait for a store, whatever the deadline: other requests queue behind this one."""
_TOGETHER = 500
"""The most entities in one read. A healthy store finds them in far less time than that."""


class GuardedReads(OnlineReads):
    """Reads a store through a circuit breaker, in parts, so that large requests do not open it.

    Raises Unavailable at once while the circuit is open.
    """

    def __init__(self, store: OnlineReads, breaker: Breaker) -> None:
        self._store = store
        self._breaker = breaker

    def versions(self, view: str) -> tuple[Version, ...]:
        return self._breaker.call(lambda: self._store.versions(view))

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[Found | None]:
        return _in_parts(
            entities, lambda part: self._breaker.call(lambda: self._store.read(part, at))
        )


class TimelyReads(OnlineReads):
    """Reads a server within the deadline of the current request, whatever the server's own limit.

    Each part of a large request has at most 0.8 s, and a fifth of the time is kept for later steps.
    ``limited`` are clients of the same server with their own time limits in µs, the longest first.
    The first one whose limit is short enough is used. If there is none, a thread reads, and is
    abandoned when the time is up. Raises DeadlinePassed (an Unavailable) if it takes too long.
    """

    def __init__(self, store: OnlineReads, limited: Sequence[tuple[int, OnlineReads]] = ()) -> None:
        self._store = store
        self._limited = limited
        self._threads = ThreadPoolExecutor(_THREADS, thread_name_prefix="tondo:read")

    def versions(self, view: str) -> tuple[Version, ...]:
        return self._timely(lambda store: store.versions(view))

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[Found | None]:
        return _in_parts(entities, lambda part: self._timely(lambda store: store.read(part, at)))

    def _timely(self, ask: Callable[[OnlineReads], Answer]) -> Answer:
        deadline = current_deadline()
        if deadline is ENDLESS:
            return ask(self._store)
        left = min(deadline.left() * 4 // 5, _LONGEST)
        for limit, store in self._limited:
            if limit <= left:
                return ask(store)
        if left > 0:
            answer = self._threads.submit(ask, self._store)
            try:
                return answer.result(left / SECOND)
            except TimeoutError:
                answer.cancel()
        raise DeadlinePassed(
            "the online store did not answer within the request's deadline",
            "Check that it is running and that the network is fast enough.",
        )


def _in_parts(
    entities: Sequence[EntityKey], read: Callable[[Sequence[EntityKey]], Sequence[Found | None]]
) -> Sequence[Found | None]:
    if len(entities) <= _TOGETHER:
        return read(entities)
    parts = (entities[start : start + _TOGETHER] for start in range(0, len(entities), _TOGETHER))
    return [found for part in parts for found in read(part)]
