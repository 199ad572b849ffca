"""Aggregates a block of events once for all aggregations that have the same tiles."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.features.algebra.compiled import CompiledAggregation
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.tile_updates import NO_TILES, TileUpdates, tile_updates
from tondo.features.definitions.serial import to_canonical_json, to_data

_SAME_PARTIALS = {"mean": "sum", "stddev": "variance"}
_MIN_VECTORIZED_EVENTS = 256
"""Fewer events are added faster one by one than by the encoders' many calls of Arrow."""


class SharedTiles:
    """Like ``tile_updates``, but related aggregations share their tiles.

    A sum and a mean of the same values have the same tiles, and so do windows with the same hop.
    """

    def __init__(self, algebra: ViewAlgebra) -> None:
        self._owners = algebra.slots.owners
        owners = [algebra.slots[index] for index in self._owners]
        keys = [*map(_tile_key, owners)]
        slots = dict(zip(keys, owners, strict=True))
        self._algebra = ViewAlgebra(algebra.view, {slot.name: slot.spec for slot in slots.values()})
        indexes = {key: index for index, key in enumerate(slots)}
        self._indexes = [indexes[key] for key in keys]

    def updates(self, events: pa.Table) -> TileUpdates:
        """Computes the tile updates for well-formed events."""
        if len(events) < _MIN_VECTORIZED_EVENTS:
            rows, no_tiles = [*self._algebra.rows(events)], [NO_TILES] * len(self._indexes)
            updates = TileUpdates([], np.zeros(0, np.int64), no_tiles, rows)
        else:
            updates = tile_updates(self._algebra, events)
        return replace(
            updates,
            by_slot=[
                updates.by_slot[self._indexes[index]] if owner == index else NO_TILES
                for index, owner in enumerate(self._owners)
            ],
            single_events=[
                replace(row, values=tuple(row.values[index] for index in self._indexes))
                for row in updates.single_events
            ],
        )


def _tile_key(slot: CompiledAggregation) -> bytes:
    kind = _SAME_PARTIALS.get(slot.spec.kind, slot.spec.kind)
    return to_canonical_json(
        to_data(slot.spec) | {"kind": kind, "window": str(slot.hop), "ending": None}
    )
