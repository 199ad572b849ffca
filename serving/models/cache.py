"""A memory-bounded model cache that favors frequently used, slow-loading models.

Eviction follows GreedyDual-Size-Frequency: a model's value is *uses × load time ÷ bytes*, plus the
value of the last evicted model. Idle models therefore age out without a timer, and a one-off scan
of thousands of models mostly evicts models from the same scan.
"""

from __future__ import annotations

import asyncio
import copy
import heapq
import itertools
import threading
import weakref
from collections.abc import Callable, Collection
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from time import perf_counter_ns

from tondo.features.durations import DAY, SECOND
from tondo.features.errors import DeadlinePassed, TondoError, Unavailable
from tondo.features.system.clock import Clock
from tondo.features.system.deadline import current_deadline
from tondo.serving.capacity.cpu_affinity import unpin_thread
from tondo.serving.errors import Overloaded
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.model import LoadedModel
from tondo.serving.monitoring.metrics import MetricsExporter

_MIN_BACKOFF, _MAX_BACKOFF = SECOND, 64 * SECOND
_MAX_USES = 10_000
"""Caps the use count, so that a formerly busy model can be evicted reasonably soon."""

_RELEASES_PER_TURNOVER = 20
"""The number of times that memory is returned to the OS per full cache turnover.

Each time takes milliseconds, but without it the process would use twice the memory.
"""


@dataclass(frozen=True, slots=True)
class CacheCounts:
    """The model cache's cumulative event counts and current size.

    ``refusals`` counts loads that were rejected for lack of memory.
    """

    hits: int = 0
    loads: int = 0
    failures: int = 0
    refusals: int = 0
    evictions: int = 0
    models: int = 0
    bytes: int = 0


@dataclass(slots=True, eq=False)
class _CacheEntry:
    key: str
    model: LoadedModel
    bytes: int
    density: float
    floor: float
    uses: int = 1

    @property
    def value(self) -> float:
        return self.floor + min(self.uses, _MAX_USES) * self.density


@dataclass(frozen=True, slots=True)
class _LoadFailure:
    error: BaseException
    pause: int
    until: int


class ModelCache:
    """A cache of loaded models with a memory budget.

    Models load on dedicated threads. A model evicted while in use counts against the budget until
    it is released. Loaded and loading models together never exceed ``budget``. The ``released``
    callback runs after a large amount of memory is freed. ``timer`` (ns) measures load times.
    """

    def __init__(
        self,
        load: Callable[[DesiredModel], LoadedModel],
        budget: int,
        clock: Clock,
        *,
        threads: int = 2,
        patience_s: float = 1.0,
        released: Callable[[], None] = lambda: None,
        timer: Callable[[], int] = perf_counter_ns,
    ) -> None:
        self._load = load
        self._budget = budget
        self._clock = clock
        self._timeout_s = patience_s
        self._on_release = released
        self._timer = timer
        self._entries: dict[str, _CacheEntry] = {}
        self._queue: list[tuple[float, int, _CacheEntry]] = []
        self._sequence = itertools.count()
        self._priority_floor = 0.0
        self._pinned_keys: Collection[str] = ()
        self._pending_loads: dict[str, Future[LoadedModel]] = {}
        self._failures_by_key: dict[str, _LoadFailure] = {}
        self._hits = self._loads = self._failures = self._refusals = self._evictions = 0
        # _resident counts all bytes in memory, _cached only those of models that were not evicted.
        self._resident_bytes = self._cached_bytes = self._dropped_bytes = 0
        self._condition = threading.Condition(threading.RLock())
        self._executor = ThreadPoolExecutor(threads, "tondo:load", initializer=unpin_thread)

    def get(self, key: str) -> LoadedModel | None:
        """Returns a cached model and records the hit, or returns None on a miss."""
        entry = self._entries.get(key)
        if entry is None:
            return None
        # Without the lock, one of two simultaneous uses may not be counted. That is harmless.
        entry.uses += 1
        entry.floor = self._priority_floor
        return entry.model

    def peek(self, key: str) -> LoadedModel | None:
        """Returns a cached model, or None, without recording a hit."""
        entry = self._entries.get(key)
        return None if entry is None else entry.model

    def fits(self, spec: DesiredModel) -> bool:
        """Whether the model is in memory, or fits without evicting another."""
        return spec.key in self._entries or self._resident_bytes + spec.bytes <= self._budget

    def load(self, spec: DesiredModel) -> Future[LoadedModel]:
        """Loads a model if necessary. All callers share the future, so never cancel it.

        Load errors are cached for a backoff period. The future fails with Overloaded if pinned and
        in-use models leave too little memory.
        """
        with self._condition:
            entry = self._entries.get(spec.key)
            if entry is not None:
                return _completed_future(entry.model)
            failure = self._failures_by_key.get(spec.key)
            # If the clock was set back, the remaining time can exceed the pause. Try again then.
            if failure and 0 < failure.until - self._clock.now() <= failure.pause:
                return _failed_future(failure.error)
            if spec.key not in self._pending_loads:
                self._pending_loads[spec.key] = self._executor.submit(self._load_and_insert, spec)
            return self._pending_loads[spec.key]

    async def loaded(self, desired: DesiredModel) -> LoadedModel:
        """Loads a model asynchronously. Canceling the call does not affect other callers."""
        return await asyncio.shield(asyncio.wrap_future(self.load(desired)))

    def reserve(self, size: int) -> Callable[[], None]:
        """Reserves memory that models share. Raises Overloaded.

        Returns a function that releases the memory, and does nothing when called again.
        """
        self._reserve(size)

        def release() -> None:
            nonlocal size
            with self._condition:
                self._cached_bytes -= size
                self._release_bytes(size)
                size = 0

        return release

    def failure(self, key: str) -> BaseException | None:
        """Returns the error from a model's last load attempt, or None if it did not fail."""
        failure = self._failures_by_key.get(key)
        return None if failure is None else failure.error

    def keep(self, keys: Collection[str], pinned: Collection[str] = ()) -> None:
        """Removes all models except ``keys``, and protects ``pinned`` ones from eviction."""
        with self._condition:
            self._pinned_keys = frozenset(pinned)
            obsolete_keys = self._entries.keys() - frozenset(keys)
            for key in obsolete_keys:
                self._remove(key)
            self._queue = [item for item in self._queue if self._is_current(item[2])]
            heapq.heapify(self._queue)
            for key in self._failures_by_key.keys() - frozenset(keys):
                del self._failures_by_key[key]
        if obsolete_keys:
            self._on_release()

    def counts(self) -> CacheCounts:
        """Returns a snapshot of the cache statistics."""
        with self._condition:
            return CacheCounts(
                hits=self._hits + sum(entry.uses - 1 for entry in self._entries.values()),
                loads=self._loads,
                failures=self._failures,
                refusals=self._refusals,
                evictions=self._evictions,
                models=len(self._entries),
                bytes=self._resident_bytes,
            )

    def close(self) -> None:
        """Stops loading models."""
        self._executor.shutdown(cancel_futures=True)

    def _load_and_insert(self, spec: DesiredModel) -> LoadedModel:
        try:
            self._reserve(spec.bytes)
            if self._dropped_bytes * _RELEASES_PER_TURNOVER >= self._budget:
                self._dropped_bytes = 0
                self._on_release()
            try:
                start_ns = self._timer()
                model = self._load(spec)
                cost = (self._timer() - start_ns) / 1_000
            except BaseException as error:
                self._record_failure(spec, error)
                raise
            weakref.finalize(model, self._release_bytes, spec.bytes).atexit = False
            self._insert(spec, model, cost)
            return model
        finally:
            with self._condition:
                self._pending_loads.pop(spec.key, None)

    def _insert(self, spec: DesiredModel, model: LoadedModel, cost: float) -> None:
        with self._condition:
            self._loads += 1
            self._failures_by_key.pop(spec.key, None)
            cost_per_byte = cost / spec.bytes
            entry = _CacheEntry(spec.key, model, spec.bytes, cost_per_byte, self._priority_floor)
            self._entries[spec.key] = entry
            heapq.heappush(self._queue, (entry.value, next(self._sequence), entry))
            # A load that waits for room may evict this model.
            self._condition.notify_all()

    def _reserve(self, size: int) -> None:
        """Reserves memory for a model, evicting other models if necessary."""
        with self._condition:
            pinned_bytes = sum(
                e.bytes for key in self._pinned_keys if (e := self._entries.get(key))
            )
            # Nothing is evicted for a model that would not fit anyway.
            if pinned_bytes + size > self._budget or not self._make_room(size):
                self._refusals += 1
                raise Overloaded(
                    f"not enough memory for a model of {size:,} bytes: {self._resident_bytes:,} of "
                    f"{self._budget:,} bytes are held by models that are pinned or in use",
                    "Increase serving.model_bytes, the memory for models in each replica.",
                )
            self._resident_bytes += size
            self._cached_bytes += size

    def _make_room(self, size: int) -> bool:
        """Evicts models, waiting for in-use ones to be released before evicting more."""

        def has_room() -> bool:
            self._evict_until(lambda: self._cached_bytes + size <= self._budget)
            return self._resident_bytes + size <= self._budget

        return self._condition.wait_for(has_room, self._timeout_s) or self._evict_until(
            lambda: self._resident_bytes + size <= self._budget
        )

    def _evict_until(self, has_room: Callable[[], bool]) -> bool:
        while not has_room():
            if not self._evict():
                return False
        return True

    def _evict(self) -> bool:
        """Evicts the lowest-value model. Returns False if no model can be evicted."""
        pinned_items: list[tuple[float, int, _CacheEntry]] = []
        victim = self._pop_victim(pinned_items)
        for item in pinned_items:
            heapq.heappush(self._queue, item)
        if victim is None:
            return False
        self._remove(victim)
        self._evictions += 1
        return True

    def _pop_victim(self, pinned_items: list[tuple[float, int, _CacheEntry]]) -> str | None:
        """Pops the lowest-value unpinned model and returns its key."""
        while self._queue:
            priority, sequence, entry = heapq.heappop(self._queue)
            if not self._is_current(entry):
                continue
            if entry.key in self._pinned_keys:
                pinned_items.append((priority, sequence, entry))
            elif entry.value > priority:  # used since it was queued
                heapq.heappush(self._queue, (entry.value, sequence, entry))
            else:
                self._priority_floor = max(self._priority_floor, priority)
                return entry.key
        return None

    def _is_current(self, entry: _CacheEntry) -> bool:
        return self._entries.get(entry.key) is entry

    def _remove(self, key: str) -> None:
        entry = self._entries.pop(key)
        self._hits += entry.uses - 1
        self._cached_bytes -= entry.bytes
        self._dropped_bytes += entry.bytes

    def _release_bytes(self, size: int) -> None:
        with self._condition:
            self._resident_bytes -= size
            self._condition.notify_all()

    def _record_failure(self, spec: DesiredModel, error: BaseException) -> None:
        """Records a load failure and applies exponential backoff."""
        with self._condition:
            self._failures += 1
            self._cached_bytes -= spec.bytes
            self._release_bytes(spec.bytes)
            last_failure = self._failures_by_key.get(spec.key)
            backoff = min(last_failure.pause * 2, _MAX_BACKOFF) if last_failure else _MIN_BACKOFF
            retry_at = self._clock.now() + backoff
            self._failures_by_key[spec.key] = _LoadFailure(copy.copy(error), backoff, retry_at)


def _completed_future(model: LoadedModel) -> Future[LoadedModel]:
    future: Future[LoadedModel] = Future()
    future.set_result(model)
    return future


def _failed_future(error: BaseException) -> Future[LoadedModel]:
    future: Future[LoadedModel] = Future()
    # A copy, because a raised error keeps its traceback and all local variables in memory.
    future.set_exception(copy.copy(error))
    return future


_EVENTS = ("hits", "loads", "failures", "refusals", "evictions")


class ModelMemoryMetrics:
    """Exports the model cache's event counts, model count and memory usage."""

    def __init__(self, get_counts: Callable[[], CacheCounts], exporter: MetricsExporter) -> None:
        self._get_counts = get_counts
        self._exporter = exporter
        self._last_counts = CacheCounts()

    def flush(self) -> None:
        """Exports the events since the last flush, and the current size."""
        counts, last_counts = self._get_counts(), self._last_counts
        self._last_counts = counts
        for event in _EVENTS:
            delta = getattr(counts, event) - getattr(last_counts, event)
            if delta:
                self._exporter.count("tondo_model_cache_total", delta, {"event": event})
        self._exporter.level("tondo_models_loaded", counts.models)
        self._exporter.level("tondo_model_bytes", counts.bytes)


async def load_within_deadline(models: ModelCache, spec: DesiredModel) -> LoadedModel | Unavailable:
    """Returns the loaded model, or the load error. Raises DeadlinePassed on timeout."""
    remaining_us = current_deadline().left()
    try:
        async with asyncio.timeout(None if remaining_us > DAY else remaining_us / SECOND):
            return await models.loaded(spec)
    except TimeoutError:
        raise DeadlinePassed(
            f"model {spec.name!r} was not loaded before the request deadline",
            "The model is still loading. Try again shortly.",
        ) from None
    except Overloaded as error:
        return error
    except Exception as error:
        return Unavailable(
            f"model {spec.name!r} failed to load: {format_error_reason(error).splitlines()[0]}",
            "Run tondo why Deployment/… for the reason.",
        )


def format_error_reason(error: BaseException) -> str:
    """Formats an error for a status message."""
    return str(error) if isinstance(error, TondoError) else f"{type(error).__name__}: {error}"
