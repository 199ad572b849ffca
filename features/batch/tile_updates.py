"""Vectorized aggregation of an event block into per-entity tiles.

Sorting by entity and time makes each tile's events contiguous. Merging is associative and partials
are canonical, so the result is byte-identical to adding events one by one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np
import pyarrow as pa

from tondo.features.algebra.bytes import encode_integer
from tondo.features.algebra.cells import NEVER
from tondo.features.algebra.compiled import to_plain_list
from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import (
    EventRow,
    ViewAlgebra,
    id_codes,
    to_micros_array,
    typed_columns,
)
from tondo.features.batch.cells.encoding import Encoded, concatenate, encode_fixed
from tondo.features.batch.cells.layout import SortedEvents, encode_tiles
from tondo.features.batch.order import argsort_by_code_and_time, run_starts
from tondo.features.batch.queries import Ints, Mask
from tondo.features.user_code.sharing import shared_calls
from tondo.features.values.keys import column_keys

NO_TILES = encode_integer(0)


@dataclass(frozen=True)
class TileUpdates:
    """The changes that one event block makes to entity states.

    Attributes:
        newest: Each entity's latest available_at (µs).
        by_slot: For each aggregation, each entity's encoded tiles.
        single_events: Those to add one by one, such as future events. The other fields lack them.
    """

    keys: list[bytes]
    newest: Ints
    by_slot: Sequence[Encoded | bytes]
    single_events: list[EventRow]

    @property
    def affected_keys(self) -> set[bytes]:
        """The keys of the entities affected by these updates."""
        return {*self.keys, *(row.key for row in self.single_events)}

    @cached_property
    def dumps(self) -> list[bytes]:
        """For each of ``keys``, the dump of a state that has only this block's events."""
        dumps = concatenate(encode_fixed(self.newest, "<i8"), *self.by_slot, encode_integer(0))
        return list(dumps.to_numpy(zero_copy_only=False))

    def apply_to(self, states: Mapping[bytes, EntityState]) -> None:
        """Applies the updates. ``states`` must contain all ``affected_keys``."""
        for key, dump in zip(self.keys, self.dumps, strict=True):
            states[key].merge(dump)
        for row in self.single_events:
            states[row.key].add(row)


@shared_calls()
def tile_updates(algebra: ViewAlgebra, events: pa.Table, settled: int | None = None) -> TileUpdates:
    """Computes the tile updates for well-formed events, ignoring events without a key.

    ``settled`` is the time (µs) at which the states will be settled. Tiles that are outside all
    windows by then are not computed.
    """
    source, slots = algebra.source, algebra.slots
    columns = typed_columns(events, source, algebra.columns)
    times = to_micros_array(columns[source.event_time])
    available_times = to_micros_array(columns[source.available_at])
    is_future = times > available_times
    waiting = list(algebra.rows(events.filter(pa.array(is_future)))) if is_future.any() else []
    key_columns = event_keys(algebra.view, pa.table(columns))
    rows, entities, keys = group_by_entity(key_columns, times, ~is_future)
    if not len(rows):
        return TileUpdates([], rows, [NO_TILES] * len(slots), waiting)
    sorted_columns = {name: column.take(rows) for name, column in columns.items()}
    block, by_slot = SortedEvents(sorted_columns, times[rows], entities, len(keys)), []
    for slot, stored in zip(slots, slots.storage.slots, strict=True):
        start = NEVER if settled is None or not slot.hop else stored.group.oldest_hop(settled)
        tiles = encode_tiles(slot, source, block, start) if stored.is_owner else NO_TILES
        by_slot.append(tiles)
    newest_times = np.maximum.reduceat(available_times[rows], run_starts(entities))
    return TileUpdates(keys, newest_times, by_slot, waiting)


def group_by_entity(
    columns: list[pa.Array], times: Ints, is_selected: Mask
) -> tuple[Ints, Ints, list[bytes]]:
    """Sorts selected rows that have a key. Returns the rows, entity indices and keys."""
    codes = np.zeros(len(times), dtype=np.int64)
    for column in columns:
        column_codes = id_codes(column)
        is_selected = is_selected & (column_codes >= 0)
        codes = codes * (int(column_codes.max(initial=0)) + 1) + column_codes
        if column is not columns[-1]:  # renumbered, so that products of sizes fit into 64 bits
            codes = np.unique(codes, return_inverse=True)[1]
    rows = np.flatnonzero(is_selected)
    if not len(rows):
        return rows, rows, []
    rows = rows[argsort_by_code_and_time(codes[rows], times[rows])]
    starts = run_starts(codes[rows])
    first_rows = pa.array(rows[starts])
    key_values = [to_plain_list(column.take(first_rows), "") for column in columns]
    keys = column_keys(key_values)
    sizes = np.diff(starts, append=len(rows))
    return rows, np.repeat(np.arange(len(starts)), sizes), keys
