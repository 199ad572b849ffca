"""Reads a service's features by entity key, with their states and positions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from tondo.features.definitions.plan import ServicePlan
from tondo.features.online.blocks import ServedBlock, Tiers
from tondo.features.online.reads.cache import CacheBudget
from tondo.features.online.reads.computed_keys import compile_key_rounds
from tondo.features.online.reads.degrading import Degrader
from tondo.features.online.reads.derived import Row, compile_request_features
from tondo.features.online.reads.entries import Loaded, Lookup, as_loaded
from tondo.features.online.reads.erasure_mask import ErasureMask
from tondo.features.online.reads.gathering import Gathered, Gatherer
from tondo.features.online.reads.invalidation import ChangeFeed
from tondo.features.online.reads.key_rounds import KeyedRead, MapRows
from tondo.features.online.reads.loading import EntityLoader
from tondo.features.online.reads.outage import age_limits
from tondo.features.online.reads.read_functions import read_functions
from tondo.features.online.reads.request_events import create_view_reader
from tondo.features.online.reads.skew import SkewCheck
from tondo.features.online.reads.staleness import LatestFreshness
from tondo.features.online.served import Served
from tondo.features.online.store import OnlineReads
from tondo.features.system.clock import Clock
from tondo.features.system.lazy_module import LazyModule

if TYPE_CHECKING:
    from tondo.features.online.reads import function_calls
else:
    function_calls = LazyModule("tondo.features.online.reads.function_calls")

_FUNCTION_ROWS = 32
"""How many rows are gathered again together once a function has returned results for some."""


class FeatureReader:
    """Reads a feature service's online features in batches.

    Cells are cached for ``cache_us``, measured by the clock or, with ``clock: replay``, by query
    time. If the store can change, ``changes`` invalidates them sooner.
    An unavailable store is never mistaken for "no events". The reader first falls back to
    cached cells within the service's ``max_staleness`` (one hour if unset), marked ``stale``, and
    then to the ``snapshot``. Failing that, the value is an ``error``, or its default if the service
    has one. ``tiers`` counts the entities that each tier served. ``budget`` limits the cache.
    With ``is_checked``, a ``FreshnessCheck`` judges the age of views without a stream.
    ``freshness`` spares a service with a lag or a grid from doubts about events that do not exist.
    ``functions`` are the Python functions that a read can call.
    """

    def __init__(
        self,
        plan: ServicePlan,
        store: OnlineReads,
        *,
        cache_us: int,
        clock: Clock,
        snapshot: OnlineReads | None = None,
        tiers: Counter[str] | None = None,
        budget: CacheBudget | None = None,
        changes: ChangeFeed | None = None,
        is_checked: bool = False,
        freshness: LatestFreshness | None = None,
    ) -> None:
        self._service, self._clock, self._is_replay = plan.name, clock, plan.clock == "replay"
        self._views = views = [create_view_reader(view) for view in plan.views]
        self._roles, self._width = tuple(view.role for view in views), len(plan.outputs)
        self._skew = SkewCheck(plan, freshness) if plan.lag or plan.delay else None
        limits = age_limits(plan, views, is_checked=is_checked)
        self._loader = EntityLoader(
            plan,
            views,
            store,
            cache_us=cache_us,
            clock=clock,
            limits=limits,
            tiers=Counter() if tiers is None else tiers,
            snapshot=snapshot,
            budget=budget,
            changes=changes,
            skew=self._skew,
        )
        self._degrader = Degrader(plan, views, limits, self._loader)
        self._key_rounds = compile_key_rounds(plan, views)
        self.functions = read_functions(plan, views)
        refs = (f"{view.role}:{name}" for view in views for name in view.names)
        indexes = {ref: index for index, ref in enumerate(refs)}
        features = compile_request_features(plan.requests, indexes)
        outputs = [indexes[output.ref] for output in plan.outputs]
        self._gatherer = Gatherer(
            views, limits.late, features, outputs, self._degrader.values, not self._is_replay
        )
        self._has_doubts = self._skew is not None

    def set_mask(self, mask: ErasureMask) -> None:
        """Sets what to hide for erasures. Cells are masked before they are cached."""
        mask = {view.id: mask[view.id] for view in self._views if view.id in mask}
        if mask != self._loader.mask:
            self._loader.clear(mask)

    def clear_cache(self) -> None:
        """Forgets all cached cells, including those that are kept for outages."""
        self._loader.clear(self._loader.mask)

    def read(
        self,
        rows: Sequence[Row],
        q: Sequence[int],
        runner: function_calls.FunctionRunner | None = None,
    ) -> ServedBlock:
        """Reads each row's features as of its query time (UTC µs), tolerating store failures.

        Functions run in ``runner``, or else while this thread waits. A failed call is an ``error``.
        """
        if not self.functions:
            return self._read([*rows], [*q], None)
        runner = runner or function_calls.BlockingRunner(self._service)
        with function_calls.ReadCalls(runner) as calls:
            return self._read([*rows], [*q], calls.map)

    def read_ready(self, rows: list[Row], query_time: int) -> ServedBlock | Collection[int]:
        """Returns the rows' features, or the numbers of those that need ``read``. Never waits."""
        if not self.functions:
            return self._read_cached(rows, query_time)
        with function_calls.without_calls():
            return self._read_cached(rows, query_time)
        return range(len(rows))

    def _read(self, rows: list[Row], times: list[int], map_calls: MapRows | None) -> ServedBlock:
        loader = self._loader
        while True:
            mask, now = loader.mask, None if self._is_replay else self._clock.now()
            if self._key_rounds:
                read = KeyedRead(self._views, loader, self._degrader, rows, times, now)
                read.load(self._key_rounds, map_calls or map)
                keyed_rows, lookups = read.rows, read.lookups
            else:
                keyed_rows, lookups = rows, self._load(rows, times, now)
            block = self._build_block(keyed_rows, lookups, times, now, map_calls)
            if mask is loader.mask:  # otherwise, even the cache hits may predate an erasure
                loader.count_tiers(lookups)
                return block

    def _read_cached(self, rows: list[Row], time: int) -> ServedBlock | Collection[int]:
        loader, times = self._loader, [time] * len(rows)
        mask, now = loader.mask, None if self._is_replay else self._clock.now()
        if self._key_rounds:
            read = KeyedRead(self._views, loader, self._degrader, rows, times, now)
            rows, lookups = read.rows, read.lookups
            misses = read.load(self._key_rounds, may_fetch=False)
        else:
            lookups, misses = loader.look_up(rows, time if now is None else now, time)
        if misses:
            return misses
        block = self._build_block(rows, lookups, times, now, None)
        if mask is not loader.mask:
            return range(len(rows))
        loader.count_tiers(lookups)
        return block

    def _load(self, rows: list[Row], times: list[int], now: int | None) -> list[Lookup]:
        """Returns the entity of each row and view, with a store request for each query time."""
        if times and times.count(times[0]) == len(times):
            return self._loader.load(rows, times[0] if now is None else now, times[0])
        numbers_by_time: dict[int, list[int]] = {}
        for number, time in enumerate(times):
            numbers_by_time.setdefault(time, []).append(number)
        count = len(self._views)
        lookups: list[Lookup] = [None] * (len(rows) * count)
        for time, numbers in numbers_by_time.items():
            loaded = self._load([rows[each] for each in numbers], [time] * len(numbers), now)
            for index, number in enumerate(numbers):
                lookups[self._places(number)] = loaded[self._places(index)]
        return lookups

    def _build_block(
        self,
        rows: list[Row],
        lookups: list[Lookup],
        times: list[int],
        now: int | None,
        map_calls: MapRows | None,
    ) -> ServedBlock:
        at, is_masked = times[0] if times else 0, bool(self._loader.mask)
        if map_calls is None or not rows:
            gathered = self._gatherer.gather(rows, lookups, times, at, is_masked)
            return self._finish_block(rows, lookups, times, gathered, at, now)
        size = _FUNCTION_ROWS
        parts = [
            (rows[n : n + size], lookups[self._places(n, size)], times[n : n + size])
            for n in range(0, len(rows), size)
        ]
        results = map_calls(lambda part: self._gatherer.gather(*part, at, is_masked), parts)
        pairs = zip(parts, results, strict=True)
        return ServedBlock.concatenate([self._finish_block(*p, each, at, now) for p, each in pairs])

    def _finish_block(
        self,
        rows: list[Row],
        lookups: list[Lookup],
        times: list[int],
        gathered: Gathered,
        at: int,
        now: int | None,
    ) -> ServedBlock:
        """Returns the gathered rows, with the degraded ones patched."""
        values, irregular = gathered.values, gathered.irregular
        layout = self._roles, self._width, at, partial(self._tiers, lookups, times, now)
        block = ServedBlock(values.data(), values.objects, gathered.positions, *layout)
        if self._has_doubts:
            irregular = dict.fromkeys(self._doubtful_rows(lookups, times), at) | irregular
        if not irregular:
            return block
        patches = {}
        for number, time in irregular.items():
            served, entities = block[number], [*map(as_loaded, lookups[self._places(number)])]
            served.at = time
            served = self._mark(served, rows[number], entities, times[number])
            if time != at or served.is_degraded:
                patches[number] = served
        return block.patch(patches)

    def _doubtful_rows(self, lookups: list[Lookup], times: list[int]) -> Iterable[int]:
        """Returns the rows that need ``_mark`` although their entities are fresh."""
        return range(len(times)) if self._skew and self._skew.always_skewed else ()

    def _mark(self, served: Served, row: Row, entities: list[Loaded], query_time: int) -> Served:
        self._degrader.mark(served, row, entities)
        if self._skew is not None:
            self._skew.mark(served, (each.entry for each in entities))
        return served

    def _tiers(self, lookups: list[Lookup], times: list[int], now: int | None, row: int) -> Tiers:
        """Returns each entity's tier, and the time (µs) since the store returned it."""
        time = times[row] if now is None else now
        return {
            role: (loaded.tier_name(), max(time - loaded.entry.since, 0))
            for role, lookup in zip(self._roles, lookups[self._places(row)], strict=True)
            if (loaded := as_loaded(lookup)).entry is not None
        }

    def _places(self, first_row: int, rows: int = 1) -> slice:
        return slice(first_row * len(self._views), (first_row + rows) * len(self._views))
