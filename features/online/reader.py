# compiled with mypyc
"""Reads a service's features by entity key, with their states and positions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, final

from mypy_extensions import mypyc_attr

from tondo.features.definitions.plan import ServicePlan
from tondo.features.online.blocks import ServedBlock, Tiers
from tondo.features.online.reads.cache import CacheBudget
from tondo.features.online.reads.computed_keys import KeyEvaluator, compile_key_rounds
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
from tondo.features.online.reads.views import ViewReader
from tondo.features.online.served import Served
from tondo.features.online.store import OnlineReads
from tondo.features.system.clock import Clock

if TYPE_CHECKING:
    from tondo.features.online.reads.function_calls import FunctionRunner

_FUNCTION_ROWS: Final = 32
"""How many rows are gathered again together once a function has returned results for some."""


@mypyc_attr(weakrefs=True)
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
        self._service, self._clock = plan.name, clock
        self._is_replay: bool = plan.clock == "replay"
        views: list[ViewReader] = [create_view_reader(view) for view in plan.views]
        self._views = views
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
        self._key_rounds: list[list[KeyEvaluator]] = compile_key_rounds(plan, views)
        self.functions = read_functions(plan, views)
        refs = [f"{view.role}:{name}" for view in views for name in view.names]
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
        runner: FunctionRunner | None = None,
    ) -> ServedBlock:
        """Reads each row's features as of its query time (UTC µs), tolerating store failures.

        Functions run in ``runner``, or else while this thread waits. A failed call is an ``error``.
        """
        if not self.functions:
            return self._read([*rows], [*q], None)
        return self._read_with_functions([*rows], [*q], runner)

    def read_ready(self, rows: list[Row], query_time: int) -> ServedBlock | Collection[int]:
        """Returns the rows' features, or the numbers of those that need ``read``. Never waits."""
        if not self.functions:
            return self._read_cached(rows, query_time)
        return self._read_cached_without_calls(rows, query_time)

    def _read_with_functions(
        self, rows: list[Row], times: list[int], runner: FunctionRunner | None
    ) -> ServedBlock:
        from tondo.features.online.reads.function_calls import BlockingRunner, ReadCalls

        with ReadCalls(runner or BlockingRunner(self._service)) as calls:
            return self._read(rows, times, calls.map)

    def _read_cached_without_calls(
        self, rows: list[Row], time: int
    ) -> ServedBlock | Collection[int]:
        from tondo.features.online.reads.function_calls import try_without_calls

        result: ServedBlock | Collection[int] | None
        result = try_without_calls(partial(self._read_cached, rows, time))
        return range(len(rows)) if result is None else result

    def _read(self, rows: list[Row], times: list[int], map_calls: MapRows | None) -> ServedBlock:
        loader = self._loader
        while True:
            mask, now = loader.mask, None if self._is_replay else self._clock.now()
            if len(self._key_rounds):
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
        if len(self._key_rounds):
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
        if len(times) == 1 or (len(times) and times.count(times[0]) == len(times)):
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
        at = times[0] if len(times) else 0
        if map_calls is None or len(rows) == 0:
            gathered = self._gather((rows, lookups, times), at)
            return self._finish_block(rows, lookups, times, gathered, at, now)
        size = _FUNCTION_ROWS
        parts = [
            (rows[n : n + size], lookups[self._places(n, size)], times[n : n + size])
            for n in range(0, len(rows), size)
        ]
        pairs = zip(parts, map_calls(self._gather, parts, [at] * len(parts)), strict=True)
        return ServedBlock.concatenate([self._finish_block(*p, each, at, now) for p, each in pairs])

    def _gather(self, part: tuple[list[Row], list[Lookup], list[int]], at: int) -> Gathered:
        return self._gatherer.gather(part[0], part[1], part[2], at, bool(self._loader.mask))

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
        roles, positions = self._roles, gathered.positions
        tiers = _RowTiers(roles, lookups, times, now)
        block = ServedBlock(values.data(), values.objects, positions, roles, self._width, at, tiers)
        if self._has_doubts:
            irregular = dict.fromkeys(self._doubtful_rows(lookups, times), at) | irregular
        if not irregular:
            return block
        patches = {}
        for number, time in irregular.items():
            served, entities = block.row(number), [*map(as_loaded, lookups[self._places(number)])]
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
            self._skew.mark(served, [each.entry for each in entities])
        return served

    def _places(self, first_row: int, rows: int = 1) -> slice:
        return slice(first_row * len(self._views), (first_row + rows) * len(self._views))


@final
class _RowTiers:
    """Returns each of a row's tiers, and the time (µs) since the store returned the entity."""

    def __init__(
        self, roles: tuple[str, ...], lookups: list[Lookup], times: list[int], now: int | None
    ) -> None:
        self._roles, self._lookups, self._times, self._now = roles, lookups, times, now

    def __call__(self, row: int) -> Tiers:
        time = self._times[row] if self._now is None else self._now
        tiers: Tiers = {}
        for index, role in enumerate(self._roles):
            loaded = as_loaded(self._lookups[row * len(self._roles) + index])
            if loaded.entry is not None:
                tiers[role] = loaded.tier_name(), max(time - loaded.entry.since, 0)
        return tiers
