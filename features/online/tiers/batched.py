"""Combines the reads of concurrent requests into one round trip, off the event loop."""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from itertools import chain, islice
from typing import NamedTuple

from tondo.features.durations import SECOND
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Version
from tondo.features.online.store import EntityKey, OnlineReads
from tondo.features.online.tiers.breaker import (
    BATCH_SIZE,
    read_in_batches,
    store_timeout_error,
    store_timeout_us,
)
from tondo.features.online.tiers.cached import CacheItem, CacheTier
from tondo.features.system import fibers
from tondo.features.system.batcher import Batcher
from tondo.features.system.clock import SystemClock
from tondo.features.system.deadline import NO_DEADLINE, Deadline, current_deadline, set_deadline

Cells = Sequence[EntityCells | None]

_MAX_BATCHES, _MAX_THREADS = 4, 64
_ROUND_TRIP_DEADLINE_US = 2 * SECOND
_HOLD_S = 0.005
"""How long misses are collected while an earlier round trip is unanswered."""
MAX_WAITING_REQUESTS = 4_096


class Read(NamedTuple):
    """The arguments of one ``read``."""

    entities: Sequence[EntityKey]
    at: int


class RoundTrips[Item, Result]:
    """Runs round trips in threads, and combines those of fibers. ``run`` answers each item.

    A caller stops waiting at its own deadline, but the round trip continues. Otherwise one client
    with a short timeout would make the store look broken, and open its breaker for everyone.
    """

    def __init__(
        self,
        run: Callable[[list[Item]], Sequence[Result | Exception]],
        threads: ThreadPoolExecutor,
        wait_us: Callable[[Deadline], int] = store_timeout_us,
    ) -> None:
        self._run = run
        self._wait_us = wait_us
        self._threads = threads
        self._batcher = Batcher(
            self._run_with_time_limit,
            self._threads,
            max_size=BATCH_SIZE,
            max_running=_MAX_BATCHES,
            hold_s=_HOLD_S,
        )

    def call(self, item: Item, size: int) -> Result:
        """Returns an item's result, or raises its error. Raises Unavailable after ``wait_us``."""
        deadline = current_deadline()
        timeout_s = None if deadline is NO_DEADLINE else self._wait_us(deadline) / SECOND
        try:
            if fibers.can_wait():
                result = self._wait_for_batch(item, size, timeout_s)
            elif timeout_s is not None:
                result = self._wait_alone(item, timeout_s)
            else:
                (result,) = self._run([item])
        except TimeoutError:
            raise store_timeout_error() from None
        if isinstance(result, Exception):
            raise copy.copy(result)  # other requests may raise it too
        return result

    def _run_with_time_limit(self, items: list[Item]) -> Sequence[Result | Exception]:
        clock = SystemClock()
        set_deadline(Deadline(clock, clock.now() + _ROUND_TRIP_DEADLINE_US))
        return self._run(items)

    def _wait_alone(self, item: Item, timeout_s: float) -> Result | Exception:
        future = self._threads.submit(Context().run, self._run_with_time_limit, [item])
        try:
            return fibers.wait_for_thread(future, timeout_s)[0]
        finally:
            future.cancel()

    def _wait_for_batch(self, item: Item, size: int, timeout_s: float | None) -> Result | Exception:
        if self._batcher.waiters >= MAX_WAITING_REQUESTS:
            raise Unavailable(
                f"{MAX_WAITING_REQUESTS:,} requests are already waiting for the online store",
                "Check the online store's health and network latency.",
            )
        return self._batcher.call(item, size, timeout_s)


class BatchedReads(OnlineReads):
    """Reads a store once for many requests. Each gets what a read of its own would return.

    ``store`` must use the query time only to select versions, so it cannot be a cache.
    """

    def __init__(self, store: OnlineReads) -> None:
        self._store = store
        self._threads = ThreadPoolExecutor(_MAX_THREADS, "tondo:store")
        self._reads = RoundTrips[Read, Cells](self._read_all, self._threads)
        self._version_lists: dict[str, RoundTrips[str, tuple[Version, ...]]] = {}

    def versions(self, view: str) -> tuple[Version, ...]:
        if view not in self._version_lists:  # each view takes a call, and these should overlap
            self._version_lists[view] = RoundTrips(self._list_versions, self._threads)
        return self._version_lists[view].call(view, 1)

    def read(self, entities: Sequence[EntityKey], at: int) -> Cells:
        return read_in_batches(entities, lambda part: self._reads.call(Read(part, at), len(part)))

    def _list_versions(self, same_view: list[str]) -> list[tuple[Version, ...]]:
        return [self._store.versions(same_view[0])] * len(same_view)

    def _read_all(self, reads: list[Read]) -> Sequence[Cells | Exception]:
        latest_time = max([read.at for read in reads])
        try:
            cells = self._store.read([e for read in reads for e in read.entities], latest_time)
        except Unavailable as error:
            return [error] * len(reads)
        except DamagedData as error:
            if len(reads) == 1:
                return [error]
            middle = len(reads) // 2  # damage must fail only the requests that read it
            return [*self._read_all(reads[:middle]), *self._read_all(reads[middle:])]
        parts = _split(cells, [len(read.entities) for read in reads])
        results: list[Cells | Exception] = [*parts]
        # A version that is right for the latest time is right for every time since its cutoff.
        newest_cut = _newest_cut(cells)
        too_early = [
            index
            for index, read in enumerate(reads)
            if read.at < newest_cut and read.at < min(latest_time, _newest_cut(parts[index]))
        ]
        if too_early:
            retried = self._read_all([reads[index] for index in too_early])
            for index, result in zip(too_early, retried, strict=True):
                results[index] = result
        return results


class BatchedTier(CacheTier):
    """Reads or writes a shared cache once for many requests."""

    def __init__(self, tier: CacheTier) -> None:
        self._tier = tier
        threads = ThreadPoolExecutor(_MAX_THREADS, "tondo:cache")
        self._gets = RoundTrips[Sequence[bytes], list[bytes | None]](self._get_all, threads)
        self._puts = RoundTrips[Sequence[CacheItem], None](self._put_all, threads)

    def get(self, names: Sequence[bytes]) -> list[bytes | None]:
        return self._gets.call(names, len(names))

    def put(self, items: Sequence[CacheItem]) -> None:
        self._puts.call(items, len(items))

    def _get_all(self, lookups: list[Sequence[bytes]]) -> list[list[bytes | None]]:
        return _split(self._tier.get([*chain(*lookups)]), map(len, lookups))

    def _put_all(self, writes: list[Sequence[CacheItem]]) -> list[None]:
        self._tier.put([*chain(*writes)])
        return [None] * len(writes)


def _newest_cut(cells: Cells) -> float:
    return max([each.version.cut for each in cells if each and each.version], default=float("-inf"))


def _split[Result](values: Iterable[Result], sizes: Iterable[int]) -> list[list[Result]]:
    remaining = iter(values)
    return [[*islice(remaining, size)] for size in sizes]
