"""Reads a service's features by entity key, with their states and positions."""

from __future__ import annotations

import itertools
import operator
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from tondo.features.algebra.cells import NEVER
from tondo.features.algebra.interface import ValueAndState
from tondo.features.algebra.rows import ALWAYS
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import FOREVER, SECOND
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online.blocks import ServedBlock, Tiers
from tondo.features.online.reads import outage
from tondo.features.online.reads.cache import CacheBudget, CacheKey, CellCache, Lookup
from tondo.features.online.reads.computed_keys import KeyEvaluator, compile_key_rounds
from tondo.features.online.reads.derived import (
    Row,
    append_derived_values,
    compile_request_features,
)
from tondo.features.online.reads.entries import CachedEntity
from tondo.features.online.reads.erasure_mask import ErasureMask
from tondo.features.online.reads.fetching import Fetch, Fetched
from tondo.features.online.reads.gathering import Gatherer
from tondo.features.online.reads.invalidation import ChangeFeed
from tondo.features.online.reads.outage import FallbackPolicy
from tondo.features.online.reads.read_functions import read_functions
from tondo.features.online.reads.request_events import create_view_reader
from tondo.features.online.reads.skew import SkewCheck
from tondo.features.online.reads.staleness import LatestFreshness
from tondo.features.online.reads.views import ViewReader
from tondo.features.online.scanning import read_undamaged
from tondo.features.online.served import Position, Served
from tondo.features.online.store import STORE_TIER, EntityCells, EntityKey, OnlineReads
from tondo.features.system.clock import Clock
from tondo.features.system.lazy_module import LazyModule

if TYPE_CHECKING:
    from tondo.features.online.reads import function_calls
else:
    function_calls = LazyModule("tondo.features.online.reads.function_calls")

MIN_IDLE_TIME_US = 30 * SECOND
"""The minimum time (µs) before a source counts as stalled. Idle sources report every 10–20 s."""
RowEntries = list[tuple[CachedEntity | None, str]]
"""A row's (cache entry, serving tier) pair for each view."""
TIER_CACHE, TIER_STORE, TIER_EXPIRED_CACHE, TIER_SNAPSHOT = (
    "L1",
    STORE_TIER,
    "L1, past its life",
    "snapshot",
)
TIER_NONE = "none"
_FAILED_KEY = "failed key"
"""Takes the place of the tier if a view's key could not be computed."""
_ORIGIN = operator.attrgetter("origin")
_MAX_KEY_PASSES = 3
"""How often a request may look up new keys because newer events advanced its query time."""
Fallbacks = dict[CacheKey, tuple[CachedEntity | None, str]]
"""The entry and tier for each entity that the store did not return."""
MapRows = Callable[..., Iterable[Any]]
"""``map``, or a replacement that may evaluate a row several times, to batch its function calls."""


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
        self._store = store
        self._snapshot = snapshot
        self._tier_counts = Counter[str]() if tiers is None else tiers
        self._clock = clock
        self._is_replay = plan.clock == "replay"
        self._changes = changes if cache_us > 0 else None
        real_clock = clock if self._is_replay and changes else None
        self._cache = CellCache(budget, is_used=cache_us > 0, real_clock=real_clock)
        self._read_numbers = itertools.count(1)
        self._mask: ErasureMask = {}
        self._key_names = [view.view.event_key_columns for view in plan.views]
        self._max_staleness = plan.max_staleness
        self._views = [create_view_reader(view) for view in plan.views]
        self._has_shared_views = len({view.id for view in self._views}) < len(self._views)
        indexes: dict[str, int] = {}
        for view in self._views:
            for name in view.names:
                indexes[f"{view.role}:{name}"] = len(indexes)
        self._derived_features = compile_request_features(plan.requests, indexes)
        self._outputs = outputs = [indexes[output.ref] for output in plan.outputs]
        shortest_windows = (min(view.windows.values(), default=FOREVER) for view in self._views)
        self._max_idle_times = [
            max(span, MIN_IDLE_TIME_US) + plan.delay for span in shortest_windows
        ]
        max_staleness = FOREVER if plan.max_staleness is None else plan.max_staleness
        self._max_ages = [
            FOREVER if is_checked and view.view.source.stream is None else span
            for view, span in zip(plan.views, self._max_idle_times, strict=True)
        ]
        self._freshness_limits = [min(span, max_staleness) for span in self._max_ages]
        self._fallback_policy = FallbackPolicy(plan, [view.windows for view in self._views])
        self._skew = SkewCheck(plan, freshness) if plan.lag or plan.delay else None
        self._no_substitutes = ["none"] * len(plan.outputs)
        self._cache_limits = [(cache_us, min(limit, ALWAYS)) for limit in self._freshness_limits]
        if self._changes is not None:
            for view in self._views:
                self._changes.watch(view.id)  # so that even the first entries can be kept
        self._roles, self._width = tuple(view.role for view in self._views), len(outputs)
        self._keys = [view.key for view in self._views]
        self._key_rounds = compile_key_rounds(plan, self._views)
        self._computed_keys = [key for keys in self._key_rounds for key in keys if key.parts]
        self._service, self.functions = plan.name, read_functions(plan, self._views)
        self._gatherer = Gatherer(
            self._views, self._freshness_limits, self._derived_features, outputs
        )

    def set_mask(self, mask: ErasureMask) -> None:
        """Sets what to hide for erasures. Cells are masked before they are cached."""
        mask = {view.id: mask[view.id] for view in self._views if view.id in mask}
        if mask != self._mask:
            self._mask = mask
            self._cache.clear()

    def clear_cache(self) -> None:
        """Forgets all cached cells, including those that are kept for outages."""
        self._mask = dict(self._mask)  # reads that are under way notice this, and start again
        self._cache.clear()

    def read(self, rows: Sequence[Row], q: Sequence[int]) -> Sequence[Served]:
        """Reads each row's features as of its query time (UTC µs), tolerating store failures."""
        if self.functions:
            return self.read_with_functions(rows, q, function_calls.BlockingRunner(self._service))
        mask = self._mask
        if q and q.count(q[0]) == len(q):
            results = self._read_block([*rows], q[0])
        else:
            results = self._read_rows(rows, q)
        # Otherwise, even the cache hits may predate an erasure.
        return results if mask is self._mask else self.read(rows, q)

    def read_with_functions(
        self, rows: Sequence[Row], q: Sequence[int], runner: function_calls.FunctionRunner
    ) -> Sequence[Served]:
        """Like ``read``, but with ``runner`` for the functions. A failed call is an ``error``."""
        with function_calls.ReadCalls(runner) as calls:
            while True:
                mask, results = self._mask, self._read_rows(rows, q, calls.map)
                if mask is self._mask:  # otherwise an erasure began while the functions ran
                    return results

    def read_ready(self, rows: list[Row], query_time: int) -> ServedBlock | Collection[int]:
        """Returns the rows' features, or the numbers of those that need ``read``. Never waits."""
        now, mask = query_time if self._is_replay else self._clock.now(), self._mask
        if self.functions:
            return range(len(rows))
        if self._computed_keys:
            rows, without_keys = self._with_cached_keys(rows, now, query_time)
            if without_keys:
                return without_keys
        lookups, _, hits = self._cache.look_up(self._keys, rows, now, query_time)
        block = self._gather(rows, lookups, {}, now, query_time)
        if block is None or mask is not self._mask:
            return range(len(rows))
        if None in block.positions:
            return {row for row, each in enumerate(block.positions) if each is None}
        self._tier_counts[TIER_CACHE] += hits
        return block

    def _read_block(self, rows: list[Row], query_time: int) -> Sequence[Served]:
        """Reads rows with one query time. Only degraded ones are built one by one."""
        now = query_time if self._is_replay else self._clock.now()
        if self._computed_keys:
            keyed_rows, without_keys = self._with_cached_keys(rows, now, query_time)
            if without_keys:
                return self._read_rows(rows, [query_time] * len(rows))
            rows = keyed_rows
        lookups, fetched, fallbacks = self._load(rows, now, query_time)
        if self._computed_keys and (fetched or fallbacks):  # evicted meanwhile, so keys may differ
            return self._read_rows(rows, [query_time] * len(rows))
        block = self._gather(rows, lookups, fetched, now, query_time)
        if block is not None and None not in block.positions:
            return block
        results = []
        for number, row in enumerate(rows):
            if block is not None and block.positions[number] is not None:
                results.append(block[number])
            else:
                entries = self._entries(lookups, fetched, fallbacks, number)
                results.append(self._build_result(row, query_time, now, entries))
        return results

    def _gather(
        self, rows: list[Row], lookups: list[Lookup], fetched: Fetched, now: int, query_time: int
    ) -> ServedBlock | None:
        """Returns a block whose degraded rows have None as their positions, or None for all."""
        if self._mask:
            return None
        if self._skew is not None:
            entries = (fetched.get(each) if isinstance(each, tuple) else each for each in lookups)
            if self._skew.skewed_outputs(entries, query_time):
                return None
        try:
            data, objects, positions = self._gatherer.gather(rows, lookups, fetched, query_time)
        except DamagedData:
            return None
        tiers = partial(self._tiers, lookups, fetched, now)
        return ServedBlock(data, objects, positions, self._roles, self._width, query_time, tiers)

    def _tiers(self, lookups: list[Lookup], fetched: Fetched, now: int, number: int) -> Tiers:
        entries = zip(self._roles, self._entries(lookups, fetched, {}, number), strict=True)
        return {
            role: (_tier_name(entry, origin), _entry_age_us(entry, now))
            for role, (entry, origin) in entries
            if entry is not None
        }

    def _entries(
        self, lookups: list[Lookup], fetched: Fetched, fallbacks: Fallbacks, number: int
    ) -> RowEntries:
        count = len(self._views)
        return [
            (fallbacks.get(each) or (fetched[each], TIER_STORE))
            if isinstance(each, tuple)
            else (each, TIER_CACHE)
            for each in lookups[number * count : (number + 1) * count]
        ]

    def _read_rows(
        self, rows: Sequence[Row], query_times: Sequence[int], map_rows: MapRows = map
    ) -> list[Served]:
        """Reads rows that have times of their own, or that wait for functions or for their keys."""
        clock_times = query_times if self._is_replay else [self._clock.now()] * len(rows)
        if self._computed_keys:
            return [*self._read_in_rounds(rows, clock_times, query_times, map_rows)]
        numbers_by_time: dict[int, list[int]] = {}
        for number, time in enumerate(query_times):
            numbers_by_time.setdefault(time, []).append(number)
        entries: list[RowEntries] = [[]] * len(rows)
        for time, numbers in numbers_by_time.items():
            loaded = self._load([rows[number] for number in numbers], clock_times[numbers[0]], time)
            for index, number in enumerate(numbers):
                entries[number] = self._entries(*loaded, index)
        return [*map_rows(self._build_result, rows, query_times, clock_times, entries)]

    def _read_in_rounds(
        self,
        rows: Sequence[Row],
        clock_times: Sequence[int],
        query_times: Sequence[int],
        map_rows: MapRows = map,
    ) -> Iterable[Served]:
        """Reads rows with computed keys, with one store request per round of lookups.

        A later round can advance a row's query time. Its keys are then computed again, so that
        keys and values are as of the same time. A key that keeps changing is an error.
        """
        keyed_rows, times = [dict(row) for row in rows], list(query_times)
        entries: list[RowEntries] = [[(None, TIER_NONE)] * len(self._views) for _ in rows]
        loaded_keys: dict[tuple[int, int], bytes] = {}
        pending_rows, pass_count = list(range(len(rows))), 0

        def set_key(lookup: tuple[int, KeyEvaluator]) -> bool:
            i, key = lookup
            return not key.parts or self._set_key(key, keyed_rows[i], entries[i], times[i])

        while pending_rows:
            pass_count += 1
            for evaluators in self._key_rounds:
                lookups_by_time: dict[int, list[tuple[int, int, bytes]]] = {}
                pairs = [*itertools.product(pending_rows, evaluators)]
                for (i, evaluator), is_valid in zip(pairs, map_rows(set_key, pairs), strict=True):
                    index, row = evaluator.view_index, keyed_rows[i]
                    key = self._views[index].key.read(row)
                    if key is None:
                        entries[i][index] = None, TIER_NONE if is_valid else _FAILED_KEY
                        loaded_keys.pop((i, index), None)
                    elif key != loaded_keys.get((i, index)):
                        loaded_keys[i, index] = key
                        entries[i][index] = None, _FAILED_KEY
                        if pass_count <= _MAX_KEY_PASSES:
                            lookups_by_time.setdefault(query_times[i], []).append((i, index, key))
                self._load_round(lookups_by_time, clock_times, entries)
            previous_times = times
            if not self._is_replay:
                times = [*map(self._effective_query_time, times, entries)]
            pending_rows = [i for i in pending_rows if times[i] != previous_times[i]]
        results = map_rows(self._build_result, keyed_rows, times, clock_times, entries)
        return map(self._count_tiers, keyed_rows, results)

    def _count_tiers(self, row: Row, result: Served) -> Served:
        """Counts the tier that served each of a row's entities, and returns the result."""
        for view in self._views:
            if (tier := result.tiers.get(view.role)) is not None:
                self._tier_counts[tier[0]] += 1
            else:
                self._tier_counts[TIER_NONE] += view.key.read(row) is not None
        return result

    def _load_round(
        self,
        lookups_by_time: Mapping[int, list[tuple[int, int, bytes]]],
        clock_times: Sequence[int],
        entries: list[RowEntries],
    ) -> None:
        """Fills in the entry for each (row index, view index, key), from the cache or the store."""
        for query_time, lookups in lookups_by_time.items():
            misses, now = [], clock_times[lookups[0][0]]
            for i, view_index, key in lookups:
                entry = self._cache.get_fresh((view_index, key), now, query_time)
                entries[i][view_index] = entry, TIER_CACHE
                if entry is None:
                    misses.append((i, (view_index, key)))
            fetched, fallbacks = self._fetch([miss for _, miss in misses], now, query_time)
            for i, miss in misses:
                entries[i][miss[0]] = fallbacks.get(miss) or (fetched[miss], TIER_STORE)

    def _set_key(
        self, evaluator: KeyEvaluator, row: dict[str, Any], entries: RowEntries, query_time: int
    ) -> bool:
        """Computes a key from the entries of earlier rounds. Returns False if it is an error."""
        values: list[ValueAndState] = []
        for index in evaluator.input_indexes:
            values += self._entry_values(self._views[index], *entries[index], row, query_time)
        return evaluator.set_key(row, values, query_time)

    def _with_cached_keys(self, rows: list[Row], now: int, at: int) -> tuple[list[Row], list[int]]:
        """Returns the rows with computed keys, and the numbers of those for which that failed."""
        keyed_rows: list[Any] = [*map(dict, rows)]
        failed = [n for n, row in enumerate(keyed_rows) if not self._set_cached_keys(row, now, at)]
        return keyed_rows, failed

    def _set_cached_keys(self, row: dict[str, Any], now: int, query_time: int) -> bool:
        """Computes a row's keys from the cache. Returns False on an error or on any miss."""
        entries: RowEntries = [(None, TIER_NONE)] * len(self._views)
        for evaluator in itertools.chain(*self._key_rounds):
            index = evaluator.view_index
            if evaluator.parts and not self._set_key(evaluator, row, entries, query_time):
                return False
            if (key := self._views[index].key.read(row)) is not None:
                if (entry := self._cache.get_fresh((index, key), now, query_time)) is None:
                    return False
                entries[index] = entry, TIER_CACHE
        return True

    def _load(
        self, rows: list[Row], now: int, query_time: int
    ) -> tuple[list[Lookup], Fetched, Fallbacks]:
        """Looks up each row's entities, fetches the misses, and counts the tiers."""
        lookups, misses, hits = self._cache.look_up(self._keys, rows, now, query_time)
        self._tier_counts[TIER_CACHE] += hits
        if not misses:
            return lookups, {}, {}
        fetched, fallbacks = self._fetch(misses, now, query_time)
        if fallbacks or any(map(_ORIGIN, fetched.values())):
            for key in misses:
                entry, origin = fallbacks.get(key) or (fetched[key], TIER_STORE)
                self._tier_counts[_tier_name(entry, origin)] += 1
        else:
            self._tier_counts[TIER_STORE] += len(misses)
        return lookups, fetched, fallbacks

    def _fetch(
        self, misses: list[CacheKey], now: int, query_time: int
    ) -> tuple[Fetched, Fallbacks]:
        """Reads entities with one request to the store, and caches them."""
        mask, read_number = self._mask, next(self._read_numbers)
        fetch = Fetch(self._views, misses, self._clock.now() if self._is_replay else now)
        count = len(fetch.wanted)
        if self._is_replay and self._cache.is_used:
            down = self._record_versions({index for index, _ in misses}, read_number)
            fetch.wanted = {miss: key for miss, key in fetch.wanted.items() if key[0] not in down}
        try:
            results = self._read_store([*fetch.wanted.values()], query_time)
        except Unavailable:
            results = [None] * count
        apply_mask = self._apply_mask if self._mask else None
        for index, version in fetch.decode(results, now, self._skew, apply_mask, self._changes):
            if version is not None and not self._is_replay:
                self._cache.record_version(index, version, read_number)
        self._cache.put(fetched := fetch.entries, self._cache_limits, read_number)
        fallbacks: Fallbacks = {}
        for miss in misses - fetched.keys() if len(fetched) < count else ():
            fallbacks[miss] = self._fallback_entry(*miss, query_time, fetch.outdated.get(miss))
        if mask is not self._mask:  # the cells may predate an erasure that just finished
            self._cache.clear()
        return fetched, fallbacks

    def _record_versions(self, view_indexes: Iterable[int], read_number: int) -> list[str]:
        """Records each view's current version in the cache; returns the unavailable views' ids.

        This is needed during a replay, where reads may return the previous version.
        """
        unavailable_views = []
        for view_index in view_indexes:
            try:
                for version in self._store.versions(self._views[view_index].id)[:1]:
                    self._cache.record_version(view_index, version, read_number)
            except Unavailable:  # other views may be in another store
                unavailable_views.append(self._views[view_index].id)
        return unavailable_views

    def _read_store(self, entities: list[EntityKey], at: int) -> Sequence[EntityCells | None]:
        """Reads cells from the store. Damaged ones are None, so that they do not fail the batch."""
        if self._has_shared_views and len(distinct := [*dict.fromkeys(entities)]) < len(entities):
            results = dict(zip(distinct, self._read_store(distinct, at), strict=True))
            return [*map(results.get, entities)]
        return read_undamaged(self._store, entities, at)

    def _apply_mask(
        self, view_index: int, key: bytes, entry: CachedEntity | None
    ) -> CachedEntity | None:
        mask = self._mask.get(self._views[view_index].id)
        if mask is None or entry is None:
            return entry
        return mask.apply(self._key_names[view_index], key, entry)

    def _mask_values(
        self, view: ViewReader, entry: CachedEntity, values: Sequence[ValueAndState]
    ) -> list[ValueAndState]:
        """Replaces an entity's values with errors if they contain a key that is being erased."""
        if values is view.unknown:
            return view.unknown
        mask = self._mask.get(view.id)
        if mask is None or not mask.reveals_key(view.names, values):
            return list(values)
        entry.row = None
        return view.unknown

    def _fallback_entry(
        self, view_index: int, key: bytes, query_time: int, shared_entry: CachedEntity | None
    ) -> tuple[CachedEntity | None, str]:
        """Returns a fallback entry and its tier, for use while the store is unavailable."""
        cached_entries = filter(None, (self._cache.any((view_index, key)), shared_entry))
        cached_entry = max(cached_entries, key=operator.attrgetter("since"), default=None)
        entry = self._stale_entry(cached_entry, query_time)
        if self._snapshot is None or (
            entry is not None and self._covers_all_windows(view_index, entry, query_time)
        ):
            return entry, TIER_EXPIRED_CACHE
        stored_entry = outage.read_snapshot_entry(
            self._snapshot, self._views[view_index], key, query_time
        )
        stored_entry = self._apply_mask(view_index, key, stored_entry)
        if stored_entry is None:
            return entry, TIER_EXPIRED_CACHE
        if (
            cached_entry is None
            or max(cached_entry.coverage.through, cached_entry.coverage.floor) >= query_time
        ):
            return stored_entry, TIER_SNAPSHOT
        # The cached entry is too stale to serve directly, but it may be newer than the snapshot.
        return max(
            stored_entry, cached_entry, key=operator.attrgetter("coverage.through")
        ), TIER_SNAPSHOT

    def _stale_entry(self, entry: CachedEntity | None, query_time: int) -> CachedEntity | None:
        """Returns a cached entry that is recent enough to serve during an outage, or None."""
        if entry is None:
            return None
        if self._max_staleness is None:
            return entry if query_time - entry.since <= outage.OUTAGE_GRACE_US else None
        return entry if query_time - entry.coverage.through <= self._max_staleness else None

    def _covers_all_windows(self, view_index: int, entry: CachedEntity, query_time: int) -> bool:
        """Whether an expired entry is recent enough to have a value for every window."""
        return (
            self._max_staleness is not None
            or query_time - entry.since <= self._max_idle_times[view_index]
        )

    def _build_result(self, row: Row, query_time: int, now: int, entries: RowEntries) -> Served:
        effective_time = (
            query_time if self._is_replay else self._effective_query_time(query_time, entries)
        )
        values: list[ValueAndState] = []
        positions: dict[str, Position] = {}
        tiers: dict[str, tuple[str, int]] = {}
        idle_times: dict[int, int] = {}
        overdue_mask = late_mask = snapshot_mask = ambiguous_mask = 0
        for view_index, (view, (entry, origin)) in enumerate(
            zip(self._views, entries, strict=True)
        ):
            values += self._entry_values(view, entry, origin, row, effective_time)
            if entry is None:
                continue
            positions[view.role] = entry.coverage.position
            if origin is TIER_SNAPSHOT:
                tiers[view.role] = (TIER_SNAPSHOT, effective_time - entry.coverage.through)
                snapshot_mask |= 1 << view_index
                continue
            tiers[view.role] = _tier_name(entry, origin), _entry_age_us(entry, now)
            overdue_mask |= (origin is TIER_EXPIRED_CACHE) << view_index
            if view.includes_request and view.may_count_twice(entry, row, effective_time):
                ambiguous_mask |= 1 << view_index
            age = effective_time - entry.coverage.through
            if age > self._freshness_limits[view_index]:
                late_mask |= self._exceeds_max_staleness(entry, effective_time) << view_index
                if age > self._max_ages[view_index]:
                    idle_times[view_index] = age
        append_derived_values(values, self._derived_features, row, effective_time)
        outputs = [values[index][0] for index in self._outputs]
        states = [values[index][1] for index in self._outputs]
        if overdue_mask or late_mask or snapshot_mask or idle_times or "error" in states:
            substitutes = self._fallback_policy.replace(
                outputs, states, overdue_mask, late_mask, idle_times, snapshot_mask
            )
        else:
            substitutes = self._no_substitutes.copy()
        if ambiguous_mask:
            self._fallback_policy.mark_ambiguous(states, substitutes, ambiguous_mask)
        result = Served(
            outputs, states, substitutes, positions, effective_time, tiers, False, overdue_mask > 0
        )
        if self._skew is not None:
            self._skew.mark(result, (entry for entry, _ in entries))
        return result

    def _entry_values(
        self, view: ViewReader, entry: CachedEntity | None, origin: str, row: Row, query_time: int
    ) -> Sequence[ValueAndState]:
        """Returns a view's values for a row, from the entry that the tier ``origin`` provided."""
        if entry is None:
            has_null_key = origin is not _FAILED_KEY and view.key.read(row) is None
            return view.null if has_null_key else view.unknown
        if origin is TIER_SNAPSHOT:
            values = self._mask_values(view, entry, outage.snapshot_values(view, entry, query_time))
            return view.with_request(values, entry, row, outage.snapshot_time(entry), query_time)
        values = self._view_values(view, entry, query_time)
        if view.includes_request:
            values = view.with_request(values, entry, row, query_time, query_time)
        if origin is TIER_EXPIRED_CACHE and self._max_staleness is None:
            return outage.mask_missed_windows(view, values, query_time - entry.since)
        return values

    def _view_values(
        self, view: ViewReader, entry: CachedEntity, query_time: int
    ) -> list[ValueAndState]:
        if query_time <= entry.coverage.floor or not entry.coverage.is_published:
            return view.unknown
        try:
            values = view.values(entry, query_time)
        except DamagedData:
            return view.unknown
        return self._mask_values(view, entry, values) if self._mask else values

    def _effective_query_time(self, query_time: int, entries: RowEntries) -> int:
        """Returns the query time, advanced past the newest head event if necessary."""
        newest_time = max(
            [entry.coverage.newest for entry, _ in entries if entry is not None], default=NEVER
        )
        return max(query_time, newest_time + 1)

    def _exceeds_max_staleness(self, entry: CachedEntity, query_time: int) -> bool:
        """Whether an entry's watermark lags by more than the service's ``max_staleness``."""
        if self._max_staleness is None or not entry.coverage.is_published:
            return False
        return query_time - entry.coverage.through > self._max_staleness


def _entry_age_us(entry: CachedEntity, now: int) -> int:
    """Returns the time (µs) since the store returned an entry."""
    return max(now - entry.since, 0)


def _tier_name(entry: CachedEntity | None, origin: str) -> str:
    """Returns the tier that responses and metrics name."""
    if entry is None:
        return TIER_NONE
    if origin is TIER_STORE and entry.origin is not None:
        return entry.origin.tier
    return TIER_CACHE if origin is TIER_EXPIRED_CACHE else origin
