"""Turns positions into the time from which each event counts, which the join kernel understands.

That time exists only if an entity's position never moves back. Caches and replicas can make it do
so, and the requests are therefore split into chains in which it does not.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pyarrow as pa

from tondo.features.algebra.entity_keys import event_keys, lookup_keys
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.kernel import AS_OF_COLUMN
from tondo.features.batch.order import argsort_by_code_and_time, run_starts
from tondo.features.batch.queries import (
    Ints,
    Mask,
    entity_bounds,
    entity_codes,
    search_ranges,
    to_int64_array,
)
from tondo.features.definitions.plan import ViewPlan
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN
from tondo.features.online.recomputing.positions import Positions
from tondo.features.online.recomputing.served_events import NEVER
from tondo.features.values.distinct import sorted_distinct


def split_into_chains(
    view: ViewPlan, events: pa.Table, keys: pa.Table, positions: Positions
) -> Iterator[tuple[Ints, pa.Table, Ints]]:
    """Yields each chain's rows of ``keys``, its events, and when they begin to count (UTC µs)."""
    codes, event_codes, entity_count = entity_codes(
        lookup_keys(view, keys), event_keys(view.view, events)
    )
    # Null keys and unknown entities get codes of their own, which match nothing.
    codes = np.where(codes < 0, entity_count, codes)
    event_codes = np.where(event_codes < 0, entity_count + 1, event_codes)
    times = to_micros_array(keys[AS_OF_COLUMN])
    rows = argsort_by_code_and_time(codes, times)
    codes, times, positions = codes[rows], times[rows], positions.take(rows)
    while True:
        is_behind = _behind_mask(codes, times, positions)
        chain = np.flatnonzero(~is_behind)
        bounds = entity_bounds(codes[chain], entity_count + 2)
        chain_positions = positions.take(chain) if is_behind.any() else positions
        known_from = _known_from(view, events, event_codes, bounds, times[chain], chain_positions)
        yield rows[chain], events, known_from
        if not is_behind.any():
            return
        rows, codes, times = rows[is_behind], codes[is_behind], times[is_behind]
        positions = positions.take(is_behind)
        needed_events = np.flatnonzero(np.isin(event_codes, codes, kind="table"))
        events, event_codes = events.take(needed_events), event_codes[needed_events]


def _behind_mask(codes: Ints, times: Ints, positions: Positions) -> Mask:
    """Marks the sorted requests that cannot be in one chain with their entity's earlier ones."""
    is_behind, is_same_entity = np.zeros(len(codes), dtype=bool), codes[1:] == codes[:-1]
    tie_starts = run_starts(codes, times)
    has_ties = len(tie_starts) < len(codes)
    first_of_tie = np.repeat(tie_starts, np.diff(tie_starts, append=len(codes)))
    for values in (positions.cuts, *positions.offsets):
        if has_ties:
            is_behind |= values != values[first_of_tie]
        if (is_same_entity & (values[1:] < values[:-1])).any():
            ranks = values - values.min()
            if ranks.max() >> 32:
                ranks = np.searchsorted(sorted_distinct(values), values)
            sort_keys = codes << 32 | ranks
            is_behind |= sort_keys < np.maximum.accumulate(sort_keys)
    return is_behind


def _known_from(
    view: ViewPlan, events: pa.Table, codes: Ints, bounds: Ints, times: Ints, positions: Positions
) -> Ints:
    """Returns, for each event, the instant before the first request whose position includes it."""
    available_at = to_micros_array(events[view.view.source.available_at])
    recent = np.flatnonzero(available_at >= positions.cuts.min())  # all tails have the others
    low, high = bounds[codes[recent]], bounds[codes[recent] + 1]
    first = search_ranges(positions.cuts, low, high, available_at[recent], after_equal=True)
    if positions.offsets and view.view.source.stream is not None:
        partitions = to_int64_array(events[PARTITION_COLUMN].fill_null(-1))[recent]
        heads = np.flatnonzero((partitions >= 0) & (partitions < len(positions.offsets)))
        starts = partitions[heads] * len(times)
        offsets = to_int64_array(events[OFFSET_COLUMN])[recent[heads]]
        ranges = starts + low[heads], starts + first[heads]
        all_offsets = np.concatenate(positions.offsets)
        first[heads] = search_ranges(all_offsets, *ranges, offsets, after_equal=True) - starts
    known_from = np.full(events.num_rows, -NEVER)
    known_from[recent] = np.where(first < high, times.take(first, mode="clip") - 1, times.max())
    return known_from
