# compiled with mypyc
"""Loads the entities of rows with computed keys, with one store request per round of lookups."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import product
from typing import Any

from tondo.features.algebra.interface import ValueAndState
from tondo.features.online.reads.cache import CacheKey
from tondo.features.online.reads.computed_keys import KeyEvaluator
from tondo.features.online.reads.degrading import Degrader
from tondo.features.online.reads.derived import Row
from tondo.features.online.reads.entries import UNAVAILABLE, Loaded, Lookup
from tondo.features.online.reads.gathering import advanced_time
from tondo.features.online.reads.loading import EntityLoader
from tondo.features.online.reads.views import ViewReader

MapRows = Callable[..., Iterable[Any]]
"""``map``, or a replacement that may evaluate a row several times, to batch its function calls."""
_MAX_PASSES = 3
"""How often a request may look up new keys because newer events advanced its query time."""


class KeyedRead:
    """One read. ``rows`` get their computed keys, and ``lookups`` their entities, view by view.

    ``now`` is None in a replay, where a row's clock is its query time, which never advances.
    """

    def __init__(
        self,
        views: list[ViewReader],
        loader: EntityLoader,
        degrader: Degrader,
        rows: Sequence[Row],
        query_times: Sequence[int],
        now: int | None,
    ) -> None:
        self._views, self._loader, self._degrader = views, loader, degrader
        self._query_times, self._times, self._now = query_times, [*query_times], now
        self._keys: dict[int, bytes] = {}
        self.rows: list[Any] = [*map(dict, rows)]
        self.lookups: list[Lookup] = [None] * (len(rows) * len(views))

    def load(
        self, rounds: list[list[KeyEvaluator]], map_rows: MapRows = map, *, may_fetch: bool = True
    ) -> set[int]:
        """Returns the numbers of the rows that were given up, because they need a fetch.

        A later round can advance a row's query time. Its keys are then computed again, so that
        keys and values are as of the same time. A key that keeps changing is an error.
        """
        pending, skipped, passes = [*range(len(self.rows))], set[int](), 0
        while pending:
            passes += 1
            for evaluators in rounds:
                misses = self._look_up([*product(pending, evaluators)], passes, map_rows)
                if misses and may_fetch:
                    self._fetch(misses)
                elif misses:
                    skipped.update(place // len(self._views) for place in misses)
                    pending = [number for number in pending if number not in skipped]
            pending = [] if self._now is None else [*filter(self._advance_time, pending)]
        return skipped

    def _look_up(
        self, keys: list[tuple[int, KeyEvaluator]], passes: int, map_rows: MapRows
    ) -> dict[int, CacheKey]:
        """Computes keys and finds the new ones in the cache. Returns the misses by their place."""
        misses = {}
        for (number, evaluator), is_valid in zip(keys, map_rows(self._set_key, keys), strict=True):
            index, time = evaluator.view_index, self._query_times[number]
            place = number * len(self._views) + index
            if (key := self._views[index].key.read(self.rows[number])) is None:
                self.lookups[place] = None if is_valid else UNAVAILABLE
                self._keys.pop(place, None)
            elif key != self._keys.get(place):
                self._keys[place], self.lookups[place] = key, UNAVAILABLE
                if passes > _MAX_PASSES:
                    continue
                if entry := self._loader.cache.get_fresh((index, key), self._clock(time), time):
                    self.lookups[place] = entry
                else:
                    misses[place] = index, key
        return misses

    def _set_key(self, key: tuple[int, KeyEvaluator]) -> bool:
        """Computes a key from the entities of earlier rounds. Returns False if it is an error."""
        number, evaluator = key
        if not evaluator.parts:
            return True
        row, time, values = self.rows[number], self._times[number], list[ValueAndState]()
        for index in evaluator.input_indexes:
            lookup = self.lookups[number * len(self._views) + index]
            values += self._degrader.values(index, lookup, row, time)
        return evaluator.set_key(row, values, time)

    def _fetch(self, misses: dict[int, CacheKey]) -> None:
        misses_by_time: dict[int, dict[Any, Loaded]] = {}
        for place, key in misses.items():
            distinct = misses_by_time.setdefault(self._query_times[place // len(self._views)], {})
            self.lookups[place] = distinct.setdefault(key, Loaded(key[0], key[1]))
        for time, distinct in misses_by_time.items():
            self._loader.fetch([*distinct.values()], self._clock(time), time)

    def _advance_time(self, number: int) -> bool:
        count, time = len(self._views), self._times[number]
        self._times[number] = advanced_time(
            time, self.lookups, number * count, (number + 1) * count
        )
        return self._times[number] > time

    def _clock(self, query_time: int) -> int:
        return query_time if self._now is None else self._now
