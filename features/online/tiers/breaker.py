"""Applies circuit breaking and request deadlines to online store reads."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from tondo.features.durations import MILLISECOND, SECOND
from tondo.features.errors import DeadlinePassed
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Version
from tondo.features.online.store import EntityKey, OnlineReads
from tondo.features.system.breaker import Breaker
from tondo.features.system.deadline import NO_DEADLINE, Deadline, current_deadline

_MAX_THREADS = 64
MAX_WAIT_US = 800 * MILLISECOND
"""The maximum wait for a store regardless of the deadline, after which a fallback is used."""
BATCH_SIZE = 500
"""The maximum number of entities per read; a healthy store returns them well within the timeout."""


class GuardedReads(OnlineReads):
    """Wraps store reads in a circuit breaker.

    Large reads are split into batches so that their size alone does not trip the breaker. Fails
    fast with Unavailable while the circuit is open.
    """

    def __init__(self, store: OnlineReads, breaker: Breaker) -> None:
        self._store = store
        self._breaker = breaker

    def versions(self, view: str) -> tuple[Version, ...]:
        return self._breaker.call(lambda: self._store.versions(view))

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[EntityCells | None]:
        return read_in_batches(
            entities, lambda batch: self._breaker.call(lambda: self._store.read(batch, at))
        )


class DeadlineReads(OnlineReads):
    """Enforces the request's deadline on store reads, regardless of the client's timeout.

    Each batch gets at most 0.8 s, and a fifth of the remaining time is reserved for later steps.
    ``limited`` lists (timeout in µs, client) pairs for the same server, longest timeout first. The
    first client whose timeout fits is used. If none fits, the read runs in a thread that is
    abandoned at the deadline. Raises DeadlinePassed (an Unavailable) on timeout.
    """

    def __init__(
        self, store: OnlineReads, clients_by_timeout: Sequence[tuple[int, OnlineReads]] = ()
    ) -> None:
        self._store = store
        self._limited = clients_by_timeout
        self._threads = ThreadPoolExecutor(_MAX_THREADS, thread_name_prefix="tondo:read")

    def versions(self, view: str) -> tuple[Version, ...]:
        return self._call_with_deadline(lambda store: store.versions(view))

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[EntityCells | None]:
        return read_in_batches(
            entities, lambda batch: self._call_with_deadline(lambda store: store.read(batch, at))
        )

    def _call_with_deadline[Result](self, run_query: Callable[[OnlineReads], Result]) -> Result:
        deadline = current_deadline()
        if deadline is NO_DEADLINE:
            return run_query(self._store)
        remaining_us = store_timeout_us(deadline)
        for timeout_us, store in self._limited:
            if timeout_us <= remaining_us:
                return run_query(store)
        if remaining_us > 0:
            future = self._threads.submit(run_query, self._store)
            try:
                return future.result(remaining_us / SECOND)
            except TimeoutError:
                future.cancel()
        raise store_timeout_error()


def store_timeout_us(deadline: Deadline) -> int:
    """Returns how long a request may wait for a store, leaving time to use a fallback."""
    return min(deadline.left() * 4 // 5, MAX_WAIT_US)


def store_timeout_error() -> DeadlinePassed:
    """Returns the error for a read that exceeded ``store_timeout_us``."""
    return DeadlinePassed(
        "the online store did not respond within the request's deadline",
        "Check the online store's health and network latency.",
    )


def read_in_batches(
    entities: Sequence[EntityKey],
    read: Callable[[Sequence[EntityKey]], Sequence[EntityCells | None]],
) -> Sequence[EntityCells | None]:
    """Reads at most ``BATCH_SIZE`` entities per call."""
    if len(entities) <= BATCH_SIZE:
        return read(entities)
    batches = (
        entities[start : start + BATCH_SIZE] for start in range(0, len(entities), BATCH_SIZE)
    )
    return [result for batch in batches for result in read(batch)]
