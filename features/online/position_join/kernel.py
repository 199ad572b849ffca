"""Computes a view's features at many positions, usually in one pass over its events.

Replays, consistency checks and ``tondo explain`` all use it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import (
    duplicate_mask,
    event_ids,
    id_codes,
    to_micros_array,
    valid_events,
)
from tondo.features.batch.join import ERROR_PREFIX, with_key_errors
from tondo.features.batch.kernel import features_as_of
from tondo.features.batch.queries import Ints
from tondo.features.definitions.plan import ViewPlan
from tondo.features.language.previous import uses_previous
from tondo.features.offline.lake import OFFSET_COLUMN
from tondo.features.online.log_cut import events_for_cut
from tondo.features.online.position_join.visibility import split_into_chains
from tondo.features.online.recomputing.backfills import Backfill
from tondo.features.online.recomputing.positions import AT_REQUEST_TIME, UNAVAILABLE, Positions
from tondo.features.online.recomputing.rejoined import RejoinFunction
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.dtypes import to_arrow


@dataclass(frozen=True, slots=True)
class PositionKernel:
    """A view, and everything besides a position that decides which events a request saw.

    Attributes:
        lag: How long (µs) a known event takes to count for positions ``AT_REQUEST_TIME``.
        backfills: The rows that each version lacked.
        has_duplicates: Whether the events may still have several copies.
        joined_loads: The sorted times (UTC µs) of the rows that files added to joined tables.
    """

    view: ViewPlan
    lag: int
    backfills: Mapping[int, Backfill]
    has_duplicates: bool
    joined_loads: Ints
    rejoin: RejoinFunction

    def compute(
        self, events: pa.Table, keys: pa.Table, positions: Positions
    ) -> tuple[Ints, pa.Table]:
        """Returns a permutation of the rows of ``keys``, and their features and error masks."""
        indexes, tables = zip(*self._compute_groups(events, keys, positions), strict=True)
        return np.concatenate(indexes), pa.concat_tables(tables)

    def _compute_groups(
        self, events: pa.Table, keys: pa.Table, positions: Positions
    ) -> Iterator[tuple[Ints, pa.Table]]:
        source = self.view.view.source
        if len(rows := np.flatnonzero(positions.versions == UNAVAILABLE)):
            yield rows, self._errors(len(rows))
        if len(rows := np.flatnonzero(positions.versions == AT_REQUEST_TIME)):
            counted = valid_events(events, source) if self.has_duplicates else events
            known_from = to_micros_array(counted[source.available_at]) + self.lag
            yield rows, self._features(counted, keys.take(rows), known_from)
        for rows, version_events in self._group_by_events(events, positions):
            is_all = len(rows) == keys.num_rows
            requests = (keys, positions) if is_all else (keys.take(rows), positions.take(rows))
            for chain, visible, times in split_into_chains(self.view, version_events, *requests):
                yield rows[chain], self._features(visible, requests[0].take(chain), times)

    def _group_by_events(
        self, events: pa.Table, positions: Positions
    ) -> Iterator[tuple[Ints, pa.Table]]:
        """Groups the requests whose versions agree on every event that both of them have."""
        rows, source = np.flatnonzero(positions.versions > 0), self.view.view.source
        if not len(rows):
            return
        load_times = self._deciding_load_times(events)
        if not (len(load_times) or self.backfills):
            yield rows, events
            return
        versions, cuts = positions.versions[rows], positions.cuts[rows]
        groups = np.where(np.isin(versions, [*self.backfills]), versions, 0) << 32
        groups |= np.searchsorted(load_times, cuts)
        for group, first in zip(*np.unique(groups, return_index=True), strict=True):
            backfill, cut = self.backfills.get(int(versions[first])), int(cuts[first])
            known_events = backfill.remove_from(events) if backfill else events
            if len(load_times) and source.stream is None:
                is_in_tail = to_micros_array(known_events[source.available_at]) < cut
                known_events = known_events.filter(pa.array(is_in_tail))
            elif len(load_times):
                known_events = events_for_cut(known_events, source, cut)
            if (self.joined_loads >= cut).any():
                known_events = self.rejoin(source, known_events, cut)
            yield rows[groups == group], known_events

    def _deciding_load_times(self, events: pa.Table) -> Ints:
        """Returns the sorted times of the files' rows and copies that change what others mean."""
        source = self.view.view.source
        times = events[source.available_at]
        if source.has_facts:  # the join kernel takes no other arrival times for these
            return sorted_distinct(to_micros_array(times.unique()), self.joined_loads)
        has_order = self.has_duplicates or uses_previous(*self.view.aggregations.values())
        if source.stream is None or not (has_order or len(self.joined_loads)):
            return self.joined_loads
        is_deciding = events[OFFSET_COLUMN].is_null().to_numpy()
        if self.has_duplicates and (is_duplicate := duplicate_mask(events, source)) is not None:
            ids = id_codes(event_ids(events, source))
            is_deciding = is_deciding | np.isin(ids, ids[is_duplicate])
        return sorted_distinct(to_micros_array(times)[is_deciding], self.joined_loads)

    def _features(self, events: pa.Table, keys: pa.Table, known_from: Ints) -> pa.Table:
        features = features_as_of(self.view, events, keys, known_from=known_from)
        features = with_key_errors(self.view, features, keys)
        no_errors = pa.repeat(False, keys.num_rows)
        errors = {ERROR_PREFIX + n: features.errors.get(n, no_errors) for n in features.columns}
        return pa.table({**features.columns, **errors})

    def _errors(self, count: int) -> pa.Table:
        nulls = {n: pa.nulls(count, to_arrow(self.view.dtypes[n])) for n in self.view.features}
        return pa.table({**nulls, **{ERROR_PREFIX + n: pa.repeat(True, count) for n in nulls}})
