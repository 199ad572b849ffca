"""Serializes the first state of many entities at once, column by column.

With millions of entities, most events are their entity's first since the last materialization.
Such a state has one tile per aggregation and nothing to merge, so no ``EntityState`` is needed. The
bytes equal those of its ``pack_head`` and ``dump``.
"""

from __future__ import annotations

import functools
from collections.abc import Iterable, Sequence

import numpy as np

from tondo.features.algebra.bytes import encode_time
from tondo.features.algebra.compiled import AggregationGroup, Slots
from tondo.features.algebra.encoders import Encoder, encode_integer
from tondo.features.algebra.kinds import Partial
from tondo.features.algebra.state import HEAD_FORMAT, NEVER, pack_hops
from tondo.features.batch.queries import Ints
from tondo.features.batch.tile_updates import TileUpdates

SerializedState = tuple[bytes, bytes]
"""An entity's online store cell and its checkpoint state."""
_Column = list[bytes]
"""One byte string for each entity of a block."""
_ZERO, _ONE = encode_integer(0), encode_integer(1)


class FirstStates:
    """The states that a block's updates produce for entities that had none, computed on demand."""

    def __init__(self, slots: Slots, updates: TileUpdates) -> None:
        self._slots, self._updates, self._size = slots, updates, len(updates.keys)
        self._is_supported = np.ones(self._size, dtype=bool)
        self._dumped_slots: dict[int, _Column] = {}
        self._last_encoded: dict[Encoder, tuple[Sequence[Partial], _Column]] = {}

    @functools.cached_property
    def by_key(self) -> dict[bytes, SerializedState]:
        """The states, except for entities with future events or several hops in one window."""
        slots, updates = self._slots, self._updates
        no_tiles = no_future_events = [_ZERO] * self._size
        blocks = [
            self._pack_unwindowed(group) if group.hop is None else self._pack_windowed(group)
            for group in slots.groups
        ]
        cells = _join([self._pack_headers(blocks), *blocks, no_future_events])
        dumped_slots = [self._dumped_slots.get(index, no_tiles) for index in range(len(slots))]
        dumps = _join([map(encode_time, updates.newest), *dumped_slots, no_future_events])
        states = dict(zip(updates.keys, zip(cells, dumps, strict=True), strict=True))
        for entity in np.flatnonzero(~self._is_supported).tolist():
            del states[updates.keys[entity]]
        for row in updates.waiting:
            states.pop(row.key, None)
        return states

    def _pack_headers(self, blocks: Sequence[_Column]) -> _Column:
        header = self._slots.header
        sizes = [[header.size] * self._size, *([*map(len, block)] for block in blocks)]
        pack = functools.partial(header.pack, HEAD_FORMAT, len(sizes))
        return [*map(pack, *np.cumsum(sizes, axis=0).tolist())]

    def _pack_windowed(self, group: AggregationGroup) -> _Column:
        """Returns a group's block of each cell, and records its members' checkpoint bytes."""
        group_hops, columns = np.full(self._size, NEVER), []
        members = [self._split_updates(index) for index in group.members]
        for entities, hops, _ in members:
            group_hops[entities] = hops
        for index, (entities, hops, tiles) in zip(group.members, members, strict=True):
            self._is_supported[np.compress(group_hops[entities] != hops, entities)] = False
            partials = self._encode(index, tiles)
            columns.append(self._spread(entities, partials, self._encode_empty(index)))
            prefixes = {hop: _ONE + encode_integer(hop) for hop in set(hops)}
            dumps = _join([map(prefixes.__getitem__, hops), partials])
            self._dumped_slots[index] = self._spread(entities, dumps, _ZERO)
        tables = {hop: pack_hops([hop], []) for hop in set(group_hops.tolist())}
        blocks = _join([map(tables.__getitem__, group_hops.tolist()), *columns])
        query_times, no_hops = np.array(self._updates.newest, np.int64) + 1, pack_hops([], [])
        is_empty = group_hops < group.oldest_hop(query_times)
        for entity in np.flatnonzero(is_empty).tolist():  # no tile, or one that has expired
            blocks[entity] = no_hops
            for index in group.members:
                self._dumped_slots[index][entity] = _ZERO
        return blocks

    def _pack_unwindowed(self, group: AggregationGroup) -> _Column:
        """Returns a group's block of each cell, and records its members' checkpoint bytes."""
        time_columns, columns, is_empty = [], [], np.ones(self._size, dtype=bool)
        for index in group.members:
            entities, _, tiles = self._split_updates(index)
            is_empty[entities] = False
            times = [encode_time(time) for _, time in tiles]
            partials = self._encode(index, [partial for partial, _ in tiles])
            time_columns.append(self._spread(entities, times, encode_time(NEVER)))
            columns.append(self._spread(entities, partials, self._encode_empty(index)))
            dumps = _join([[_ONE + _ZERO] * len(tiles), times, partials])  # one tile, at hop 0
            self._dumped_slots[index] = self._spread(entities, dumps, _ZERO)
        blocks = _join([*time_columns, *columns])
        for entity in np.flatnonzero(is_empty).tolist():
            blocks[entity] = b""
        return blocks

    def _split_updates(self, index: int) -> tuple[Ints, list[int], list[Partial]]:
        """Returns the entity indexes, hops and tiles of an aggregation's updates."""
        updates = self._updates.by_slot[index]
        entities = np.array([entity for entity, _, _ in updates], np.int64)
        return entities, [hop for _, hop, _ in updates], [tile for _, _, tile in updates]

    def _encode(self, index: int, partials: Sequence[Partial]) -> _Column:
        """Encodes an aggregation's partials, which often equal those of a related aggregation."""
        encode = self._slots.encoders[index]
        if encode not in self._last_encoded or self._last_encoded[encode][0] != partials:
            self._last_encoded[encode] = partials, [*map(encode, partials)]
        return self._last_encoded[encode][1]

    def _encode_empty(self, index: int) -> bytes:
        return self._slots.encoders[index](self._slots[index].algebra.empty())

    def _spread(self, entities: Ints, values: _Column, default: bytes) -> _Column:
        """Returns a column with ``values`` for ``entities``, and ``default`` for all others."""
        if np.array_equal(entities, np.arange(self._size)):
            return values
        column = [default] * self._size
        for entity, value in zip(entities.tolist(), values, strict=True):
            column[entity] = value
        return column


def _join(columns: Sequence[Iterable[bytes]]) -> _Column:
    return [*map(b"".join, zip(*columns, strict=True))]
