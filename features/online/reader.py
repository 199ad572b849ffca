"""Reads a service's features by entity key, with their states and positions."""

from __future__ import annotations

import itertools
import operator
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from tondo.features.algebra.finishing import ValueAndState
from tondo.features.algebra.state import NEVER
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import FOREVER, SECOND
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online.reads import outage
from tondo.features.online.reads.cache import CacheBudget, CachedEntity, CellCache
from tondo.features.online.reads.computed_keys import KeyEvaluator, compile_key_rounds
from tondo.features.online.reads.erasure_mask import ErasureMask
from tondo.features.online.reads.outage import FallbackPolicy
from tondo.features.online.reads.read_functions import read_functions
from tondo.features.online.reads.request_events import create_view_reader
from tondo.features.online.reads.views import (
    Row,
    ViewReader,
    append_derived_values,
    build_splitter,
    compile_request_features,
)
from tondo.features.online.served import EntityOutputs, OutputGroup, Position, Served, ServedBatch
from tondo.features.online.store import EntityCells, OnlineReads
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
_MIN_BATCH_ROWS = 32
"""Below this many rows, reading row by row is faster than grouping by entity."""
TIER_CACHE, TIER_STORE, TIER_EXPIRED_CACHE, TIER_SNAPSHOT = (
    "L1",
    "store",
    "L1, past its life",
    "snapshot",
)
TIER_NONE = "none"
_FAILED_KEY = "failed key"
"""Takes the place of the tier if a view's key could not be computed."""
_MAX_KEY_PASSES = 3
"""How often a request may look up new keys because newer events advanced its query time."""
ViewResult = tuple[list[ValueAndState], Position, tuple[str, int]]
"""An entity's result for one view: (values, position, (cache tier, age))."""
ViewLookup = Callable[[int, Row], ViewResult | None]
"""Returns a row's result for the view with this index, or None on a cache miss."""
MapRows = Callable[..., Iterable[Any]]
"""``map``, or a replacement that may evaluate a row several times, to batch its function calls."""


class FeatureReader:
    """Reads a feature service's online features in batches.

    Cells are cached for ``cache_us``, measured by the clock or, with ``clock: replay``, by query
    time. An unavailable store is never mistaken for "no events". The reader first falls back to
    cached cells within the service's ``max_staleness`` (one hour if unset), marked ``stale``, and
    then to the ``snapshot``. Failing that, the value is an ``error``, or its default if the service
    has one. ``tiers`` counts the entities that each tier served. ``budget`` limits the cache.
    Views that need a stream's latest events are cached for at most ``flush_us``.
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
        flush_us: int = SECOND,
    ) -> None:
        self._store = store
        self._snapshot = snapshot
        self._tier_counts = Counter[str]() if tiers is None else tiers
        self._clock = clock
        self._is_replay = plan.clock == "replay"
        self._cache = CellCache(cache_us, budget)
        self._max_ttls = [flush_us if view.needs_latest_events else FOREVER for view in plan.views]
        self._read_numbers = itertools.count(1)
        self._mask: ErasureMask = {}
        self._key_names = [view.view.event_key_columns for view in plan.views]
        self._max_staleness = plan.max_staleness
        self._views = [create_view_reader(view) for view in plan.views]
        indexes: dict[str, int] = {}
        for view in self._views:
            for name in view.names:
                indexes[f"{view.role}:{name}"] = len(indexes)
        self._derived_features = compile_request_features(plan.requests, indexes)
        self._split_outputs = build_splitter([indexes[output.ref] for output in plan.outputs])
        shortest_windows = (min(view.windows.values(), default=FOREVER) for view in self._views)
        self._max_idle_times = [max(span, MIN_IDLE_TIME_US) for span in shortest_windows]
        max_staleness = FOREVER if plan.max_staleness is None else plan.max_staleness
        self._freshness_limits = [min(span, max_staleness) for span in self._max_idle_times]
        self._fallback_policy = FallbackPolicy(plan, [view.windows for view in self._views])
        self._no_substitutes = ["none"] * len(plan.outputs)
        self._batch_reader: BatchFeatureReader | None = None
        self._key_rounds = compile_key_rounds(plan, self._views)
        self._computed_keys = [key for keys in self._key_rounds for key in keys if key.parts]
        self._service, self.functions = plan.name, read_functions(plan, self._views)
        with suppress(KeyError):
            if not self._computed_keys:
                self._batch_reader = BatchFeatureReader(plan, self._views)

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
        clock_times = q if self._is_replay else [self._clock.now()] * len(q)
        if len(rows) >= _MIN_BATCH_ROWS and (batch := self._read_batch(rows, clock_times[0], q)):
            return batch
        mask = self._mask
        results = self._read_cached(rows, clock_times, q)
        misses = [i for i, result in enumerate(results) if result is None]
        self._tier_counts[TIER_CACHE] += (len(rows) - len(misses)) * len(self._views)
        if misses:
            times = [clock_times[i] for i in misses], [q[i] for i in misses]
            read_uncached = self._read_in_rounds if self._computed_keys else self._read_uncached
            for i, result in zip(
                misses, read_uncached([rows[i] for i in misses], *times), strict=True
            ):
                results[i] = result
            if mask is not self._mask:  # even the cache hits may predate an erasure
                return self.read(rows, q)
        return results  # type: ignore[return-value]

    def read_with_functions(
        self, rows: Sequence[Row], q: Sequence[int], runner: function_calls.FunctionRunner
    ) -> Sequence[Served]:
        """Like ``read``, but with ``runner`` for the functions. A failed call is an ``error``."""
        clock_times = q if self._is_replay else [self._clock.now()] * len(q)
        read_rows = self._read_in_rounds if self._computed_keys else self._read_uncached
        with function_calls.ReadCalls(runner) as calls:
            while True:
                mask, batch = self._mask, None
                if len(rows) >= _MIN_BATCH_ROWS:
                    batch = self._read_batch(rows, clock_times[0], q, calls.map)
                results = batch or [*read_rows(rows, clock_times, q, calls.map)]
                if mask is self._mask:  # otherwise an erasure began while the functions ran
                    return results

    def _read_batch(
        self, rows: Sequence[Row], now: int, query_times: Sequence[int], map_rows: MapRows = map
    ) -> ServedBatch | None:
        """Reads cached rows grouped by entity. Returns None if they must be read one by one."""
        at = query_times[0]
        if self._batch_reader is None or query_times.count(at) != len(rows):
            return None
        batch = self._batch_reader.read(
            rows, at, lambda j, row: self._read_cached_view(j, row, now, at), map_rows
        )
        if batch is not None:
            self._tier_counts[TIER_CACHE] += len(rows) * len(self._views)
        return batch

    def _read_uncached(
        self,
        rows: Sequence[Row],
        clock_times: Sequence[int],
        query_times: Sequence[int],
        map_rows: MapRows = map,
    ) -> Iterable[Served]:
        entries = self._load_entries(rows, clock_times, query_times)
        results = map_rows(self._build_result, rows, query_times, clock_times, entries)
        return map(self._count_tiers, rows, results)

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
                    key = self._views[index].key(row)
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
                self._tier_counts[TIER_NONE] += view.key(row) is not None
        return result

    def _load_round(
        self,
        lookups_by_time: Mapping[int, list[tuple[int, int, bytes]]],
        clock_times: Sequence[int],
        entries: list[RowEntries],
    ) -> None:
        """Fills in the entry for each (row index, view index, key), from the cache or the store."""
        for query_time, lookups in lookups_by_time.items():
            misses, mask = [], self._mask
            for i, view_index, key in lookups:
                entry = self._cache.get_fresh((view_index, key), clock_times[i], query_time)
                entries[i][view_index] = entry, TIER_CACHE
                if entry is None:
                    misses.append((i, view_index, key))
            if misses:
                self._fetch(misses, query_time, clock_times, entries)
            if mask is not self._mask:  # the cells may predate an erasure that just finished
                self._cache.clear()

    def _set_key(
        self, evaluator: KeyEvaluator, row: dict[str, Any], entries: RowEntries, query_time: int
    ) -> bool:
        """Computes a key from the entries of earlier rounds. Returns False if it is an error."""
        values: list[ValueAndState] = []
        for index in evaluator.input_indexes:
            values += self._entry_values(self._views[index], *entries[index], row, query_time)
        return evaluator.set_key(row, values, query_time)

    def _set_cached_keys(
        self,
        row: dict[str, Any],
        now: int,
        query_time: int,
        results_by_view: list[dict[object, ViewResult | None]],
    ) -> bool:
        """Computes a row's keys from cached values. Returns False on a miss or an error."""
        for evaluator in self._computed_keys:
            values: list[ValueAndState] = []
            for index in evaluator.input_indexes:
                results, entity = results_by_view[index], self._views[index].entity(row)
                if entity not in results:
                    results[entity] = self._read_cached_view(index, row, now, query_time)
                if (result := results[entity]) is None:
                    return False
                values += result[0]
            if not evaluator.set_key(row, values, query_time):
                return False
        return True

    def _read_cached(
        self, rows: Sequence[Row], clock_times: Sequence[int], query_times: Sequence[int]
    ) -> list[Served | None]:
        """Returns the result for each row that is fresh in the cache, and None for other rows.

        Each entity is looked up only once for consecutive rows with the same query time.
        """
        results: list[Served | None] = []
        results_by_view: list[dict[object, ViewResult | None]] = []
        previous_time = None
        for row, now, query_time in zip(rows, clock_times, query_times, strict=True):
            if query_time != previous_time:
                results_by_view, previous_time = [{} for _ in self._views], query_time
            results.append(self._read_cached_row(row, now, query_time, results_by_view))
        return results

    def _read_cached_row(
        self,
        row: Row,
        now: int,
        query_time: int,
        results_by_view: list[dict[object, ViewResult | None]],
    ) -> Served | None:
        if self._computed_keys:
            row = dict(row)
            if not self._set_cached_keys(row, now, query_time, results_by_view):
                return None
        values: list[ValueAndState] = []
        positions: dict[str, Position] = {}
        tiers: dict[str, tuple[str, int]] = {}
        for view_index, (view, results_by_entity) in enumerate(
            zip(self._views, results_by_view, strict=True)
        ):
            entity = view.entity(row)
            if entity in results_by_entity:
                view_result = results_by_entity[entity]
            else:
                view_result = results_by_entity[entity] = self._read_cached_view(
                    view_index, row, now, query_time
                )
            if view_result is None:
                return None
            view_values, positions[view.role], tiers[view.role] = view_result
            values += view_values
        append_derived_values(values, self._derived_features, row, query_time)
        outputs, states = self._split_outputs(values)
        if "error" in states:
            return None
        return Served(
            outputs, states, self._no_substitutes.copy(), positions, query_time, tiers, True
        )

    def _read_cached_view(
        self, view_index: int, row: Row, now: int, query_time: int
    ) -> ViewResult | None:
        """Returns a view's cached values as of ``query_time``, or None if missing or stale."""
        view = self._views[view_index]
        key = view.key(row)
        entry = None if key is None else self._cache.get_fresh((view_index, key), now, query_time)
        if entry is None or query_time - entry.through > self._freshness_limits[view_index]:
            return None
        values = self._view_values(view, entry, query_time)
        if view.includes_request:
            values = view.with_request(values, entry, row, query_time, query_time)
        return values, entry.position, ("L1", _entry_age_us(entry, now))

    def _load_entries(
        self, rows: Sequence[Row], clock_times: Sequence[int], query_times: Sequence[int]
    ) -> list[RowEntries]:
        """Loads the entries for each row and view. Null keys and unavailable data yield None."""
        get_fresh = self._cache.get_fresh
        entries: list[RowEntries] = []
        lookups_by_time: dict[int, list[tuple[int, int, bytes]]] = {}
        for i, (row, now, query_time) in enumerate(
            zip(rows, clock_times, query_times, strict=True)
        ):
            row_entries: RowEntries = []
            for view_index, view in enumerate(self._views):
                key = view.key(row)
                entry = None if key is None else get_fresh((view_index, key), now, query_time)
                row_entries.append((entry, TIER_CACHE))
                if entry is None and key is not None:
                    lookups_by_time.setdefault(query_time, []).append((i, view_index, key))
            entries.append(row_entries)
        for query_time, lookups in lookups_by_time.items():
            mask = self._mask
            self._fetch(lookups, query_time, clock_times, entries)
            if mask is not self._mask:  # the cells may predate an erasure that just finished
                self._cache.clear()
        return entries

    def _fetch(
        self,
        lookups: list[tuple[int, int, bytes]],
        query_time: int,
        clock_times: Sequence[int],
        entries: list[RowEntries],
    ) -> None:
        entity_keys = {(self._views[view_index].id, key): None for _, view_index, key in lookups}
        results: Mapping[tuple[str, bytes], EntityCells | None] = {}
        read_number = next(self._read_numbers)
        for view in self._record_versions({index for _, index, _ in lookups}, read_number):
            entity_keys = {entity: None for entity in entity_keys if entity[0] != view}
        with suppress(Unavailable):
            results = self._read_store(list(entity_keys), query_time) if entity_keys else {}
        entries_by_entity: dict[tuple[int, bytes], CachedEntity | None] = {}
        for i, view_index, key in lookups:
            if (view_index, key) not in entries_by_entity:
                result = results.get((self._views[view_index].id, key))
                entries_by_entity[view_index, key] = self._decode_and_cache(
                    view_index, key, result, clock_times[i], read_number
                )
            entry = entries_by_entity[view_index, key]
            entries[i][view_index] = (
                (entry, TIER_STORE) if entry else self._fallback_entry(view_index, key, query_time)
            )

    def _record_versions(self, views: Iterable[int], read_number: int) -> list[str]:
        """Records each view's current version in the cache; returns the unavailable views' ids.

        This is needed during a replay, where reads may return the previous version.
        """
        unavailable_views = []
        if self._cache.is_used and self._is_replay:
            for view_index in views:
                try:
                    for version in self._store.versions(self._views[view_index].id)[:1]:
                        self._cache.record_version(view_index, version, read_number)
                except Unavailable:  # other views may be in another store
                    unavailable_views.append(self._views[view_index].id)
        return unavailable_views

    def _read_store(
        self, entity_keys: list[tuple[str, bytes]], query_time: int
    ) -> dict[tuple[str, bytes], EntityCells | None]:
        """Reads cells from the store, omitting damaged ones so that they do not fail the batch."""
        try:
            return dict(zip(entity_keys, self._store.read(entity_keys, query_time), strict=True))
        except DamagedData:
            single_reads = (
                self._read_store([entity_key], query_time)
                for entity_key in entity_keys
                if len(entity_keys) > 1
            )
            return {
                entity_key: result for part in single_reads for entity_key, result in part.items()
            }

    def _decode_and_cache(
        self, view_index: int, key: bytes, result: EntityCells | None, now: int, read_number: int
    ) -> CachedEntity | None:
        if result is None:
            return None
        try:
            entry: CachedEntity | None = self._views[view_index].decode(result, now)
        except DamagedData:
            return None
        if self._mask:
            entry = self._apply_mask(view_index, key, entry)
        if entry is not None and result.version is not None:
            if not self._is_replay:
                self._cache.record_version(view_index, result.version, read_number)
            entry.read_number = read_number
            stale_from = entry.through + self._freshness_limits[view_index]
            self._cache.put((view_index, key), entry, stale_from, self._max_ttls[view_index])
        return entry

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
        entry.memo = None
        return view.unknown

    def _fallback_entry(
        self, view_index: int, key: bytes, query_time: int
    ) -> tuple[CachedEntity | None, str]:
        """Returns a fallback entry and its tier, for use while the store is unavailable."""
        entry = self._stale_entry((view_index, key), query_time)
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
        cached_entry = self._cache.any((view_index, key))
        if cached_entry is None or max(cached_entry.through, cached_entry.floor) >= query_time:
            return stored_entry, TIER_SNAPSHOT
        # The cached entry is too stale to serve directly, but it may be newer than the snapshot.
        return max(stored_entry, cached_entry, key=operator.attrgetter("through")), TIER_SNAPSHOT

    def _stale_entry(self, key: tuple[int, bytes], query_time: int) -> CachedEntity | None:
        """Returns a cached entry that is recent enough to serve during an outage, or None."""
        entry = self._cache.any(key)
        if entry is None:
            return None
        if self._max_staleness is None:
            return entry if query_time - entry.since <= outage.OUTAGE_GRACE_US else None
        return entry if query_time - entry.through <= self._max_staleness else None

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
        overdue_mask = late_mask = snapshot_mask = 0
        for view_index, (view, (entry, origin)) in enumerate(
            zip(self._views, entries, strict=True)
        ):
            values += self._entry_values(view, entry, origin, row, effective_time)
            if entry is None:
                continue
            positions[view.role] = entry.position
            if origin is TIER_SNAPSHOT:
                tiers[view.role] = (TIER_SNAPSHOT, effective_time - entry.through)
                snapshot_mask |= 1 << view_index
                continue
            tier = TIER_CACHE
            if origin is TIER_STORE:
                tier = entry.origin.tier if entry.origin else TIER_STORE
            tiers[view.role] = (tier, _entry_age_us(entry, now))
            overdue_mask |= (origin is TIER_EXPIRED_CACHE) << view_index
            age = effective_time - entry.through
            if age > self._freshness_limits[view_index]:
                late_mask |= self._exceeds_max_staleness(entry, effective_time) << view_index
                if age > self._max_idle_times[view_index]:
                    idle_times[view_index] = age
        append_derived_values(values, self._derived_features, row, effective_time)
        outputs, states = self._split_outputs(values)
        if overdue_mask or late_mask or snapshot_mask or idle_times or "error" in states:
            substitutes = self._fallback_policy.replace(
                outputs, states, overdue_mask, late_mask, idle_times, snapshot_mask
            )
        else:
            substitutes = self._no_substitutes.copy()
        return Served(outputs, states, substitutes, positions, effective_time, tiers)

    def _entry_values(
        self, view: ViewReader, entry: CachedEntity | None, origin: str, row: Row, query_time: int
    ) -> Sequence[ValueAndState]:
        """Returns a view's values for a row, from the entry that the tier ``origin`` provided."""
        if entry is None:
            has_null_key = origin is not _FAILED_KEY and view.key(row) is None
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
        memo = entry.memo
        if memo is not None and memo.begins <= query_time < memo.ends:
            return view.with_time_dependent(memo.values, query_time)
        if query_time <= entry.floor or not entry.is_published:
            return view.unknown
        try:
            values = view.values(entry, query_time)
        except DamagedData:
            return view.unknown
        return self._mask_values(view, entry, values) if self._mask else values

    def _effective_query_time(self, query_time: int, entries: RowEntries) -> int:
        """Returns the query time, advanced past the newest head event if necessary."""
        newest_time = max(
            [entry.newest for entry, _ in entries if entry is not None], default=NEVER
        )
        return max(query_time, newest_time + 1)

    def _exceeds_max_staleness(self, entry: CachedEntity, query_time: int) -> bool:
        """Whether an entry's watermark lags by more than the service's ``max_staleness``."""
        if self._max_staleness is None or not entry.is_published:
            return False
        return query_time - entry.through > self._max_staleness


def _entry_age_us(entry: CachedEntity, now: int) -> int:
    """Returns the time (µs) since the store returned an entry."""
    return max(now - entry.since, 0)


class BatchFeatureReader:
    """A batch fast path for plans that do not combine request fields with stored features."""

    def __init__(self, plan: ServicePlan, views: Sequence[ViewReader]) -> None:
        """Compiles the plan. Raises KeyError if it mixes request fields and stored features."""
        indexes: dict[str, int] = {}
        self._derived_features = compile_request_features(plan.requests, indexes)
        self._request_selector = _OutputSelector(plan, indexes)
        self._views = [
            (
                view,
                _OutputSelector(
                    plan, {f"{view.role}:{name}": i for i, name in enumerate(view.names)}
                ),
            )
            for view in views
        ]

    def read(
        self, rows: Sequence[Row], at: int, look_up: ViewLookup, map_rows: MapRows = map
    ) -> ServedBatch | None:
        """Returns the results as of ``at`` (µs), or None if any value is an error or not cached."""
        groups = []
        for view_index in range(len(self._views)):
            group = self._read_view(view_index, rows, look_up)
            if group is None:
                return None
            groups.append(group)
        if self._derived_features:
            results = [*map_rows(self._request_outputs, rows, [at] * len(rows))]
            if not all(results):
                return None
            groups.append(
                OutputGroup("", self._request_selector.outputs, results, [*range(len(rows))])
            )
        return ServedBatch(groups, at, len(rows))

    def _read_view(
        self, view_index: int, rows: Sequence[Row], look_up: ViewLookup
    ) -> OutputGroup | None:
        view, selector = self._views[view_index]
        entities = [*map(view.entity, rows)]
        row_by_entity = dict(zip(entities, rows, strict=True))
        results = []
        for row in row_by_entity.values():
            view_result = look_up(view_index, row)
            if view_result is None or (result := selector.select(*view_result)) is None:
                return None
            results.append(result)
        indexes = {entity: index for index, entity in enumerate(row_by_entity)}
        return OutputGroup(
            view.role, selector.outputs, results, [indexes[entity] for entity in entities]
        )

    def _request_outputs(self, row: Row, query_time: int) -> EntityOutputs | None:
        values: list[ValueAndState] = []
        append_derived_values(values, self._derived_features, row, query_time)
        return self._request_selector.select(values)


class _OutputSelector:
    """Selects a plan's outputs from a list of values, given the index of each ``role:feature``."""

    def __init__(self, plan: ServicePlan, indexes: Mapping[str, int]) -> None:
        value_index_by_output = {
            n: indexes[output.ref] for n, output in enumerate(plan.outputs) if output.ref in indexes
        }
        self.outputs = tuple(value_index_by_output)
        self._split_outputs = build_splitter([*value_index_by_output.values()])

    def select(
        self,
        values: list[ValueAndState],
        position: Position | None = None,
        tier: tuple[str, int] | None = None,
    ) -> EntityOutputs | None:
        """Returns an entity's outputs, or None if any output is an error."""
        outputs, states = self._split_outputs(values)
        return None if "error" in states else (outputs, states, position, tier)
