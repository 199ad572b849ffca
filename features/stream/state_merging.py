"""Applies a block's updates to serialized entity states, with the C extension.

With millions of entities, a state is rarely in memory when its next event arrives, and decoding and
encoding it take most of a worker's time. Here the updates are encoded once for all versions, as
dumps of their own, and merged as bytes. The results equal those of ``EntityState``.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from operator import itemgetter

from tondo.features.algebra.bytes import encode_time
from tondo.features.algebra.compiled import Slots
from tondo.features.algebra.encoders import encode_integer
from tondo.features.algebra.kinds import Partial
from tondo.features.algebra.native_layout import native_layout, pack_slot
from tondo.features.algebra.state import EntityState
from tondo.features.batch.tile_updates import TileUpdate, TileUpdates
from tondo.features.compiled import native
from tondo.features.stream.first_states import FirstStates, SerializedState

_MIN_ENTITIES, _MIN_SHARE = 32, 0.2
"""For fewer of a block's entities, encoding the whole block costs more than it saves."""


class StateMerger:
    """Merges ``updates`` into serialized states. Generations with the same updates can share it."""

    def __init__(self, slots: Slots, updates: TileUpdates) -> None:
        self._slots, self.updates = slots, updates
        self._first_states = FirstStates(slots, updates)

    def merge(self, dumps: Mapping[bytes, bytes | None]) -> dict[bytes, SerializedState]:
        """Returns the new states by key, given the old dumps. New entities have None.

        Entities that are missing from the result must be updated as an ``EntityState``.
        """
        slots, min_count = self._slots, max(_MIN_ENTITIES, _MIN_SHARE * len(self.updates.keys))
        if len(dumps) < min_count:
            return {}
        layout = native_layout(slots)
        if layout is None:
            new_keys = [key for key, dump in dumps.items() if dump is None]
            states = self._first_states.by_key if len(new_keys) >= min_count else {}
            return {key: states[key] for key in new_keys if key in states}
        merge = functools.partial(native.merge_states, layout, len(slots.groups))
        empty_dump, changes = EntityState(slots).dump(), self._dumped_updates
        return {
            key: state
            for key, dump in dumps.items()
            if key in changes
            and (state := merge(empty_dump if dump is None else dump, changes[key]))
        }

    @functools.cached_property
    def _dumped_updates(self) -> dict[bytes, bytes]:
        """Each entity's updates in the format of a dump, unless it has future events."""
        updates = self.updates
        columns = [[*map(encode_time, updates.newest)]]
        columns_by_list: dict[int, list[bytes]] = {}
        for index, tiles in enumerate(updates.by_slot):
            if id(tiles) not in columns_by_list:  # related aggregations share their list
                columns_by_list[id(tiles)] = self._dump_tiles(index, tiles)
            columns.append(columns_by_list[id(tiles)])
        columns.append([encode_integer(0)] * len(updates.keys))
        dumps = dict(zip(updates.keys, map(b"".join, zip(*columns, strict=True)), strict=True))
        for row in updates.waiting:
            dumps.pop(row.key, None)
        return dumps

    def _dump_tiles(self, index: int, updates: Sequence[TileUpdate]) -> list[bytes]:
        """Returns an aggregation's part of each entity's dump."""
        tiles = [*map(itemgetter(2), updates)]
        if self._slots[index].hop is None:
            partials = self._encode(index, [partial for partial, _ in tiles])
            encoded = [
                encode_time(tile[1]) + data for tile, data in zip(tiles, partials, strict=True)
            ]
        else:
            encoded = self._encode(index, tiles)
        counts, parts = [0] * len(self.updates.keys), [b""] * len(self.updates.keys)
        for (entity, hop, _), data in zip(updates, encoded, strict=True):
            counts[entity] += 1
            parts[entity] += encode_integer(hop) + data
        return [encode_integer(count) + part for count, part in zip(counts, parts, strict=True)]

    def _encode(self, index: int, partials: Sequence[Partial]) -> list[bytes]:
        slot, encode = pack_slot(self._slots[index], 0), self._slots.encoders[index]
        return [native.encode_partial(slot, partial) or encode(partial) for partial in partials]
