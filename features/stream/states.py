"""A stream worker's in-memory cache of entity states, backed by its checkpoint."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from itertools import filterfalse

from tondo.features.algebra.compiled import Slots
from tondo.features.algebra.state import EntityState, merge_dumps
from tondo.features.batch.tile_updates import TileUpdates
from tondo.features.online.store import Cell
from tondo.features.stream.checkpoint import Checkpoint

MAX_CACHED_ENTITIES = 100_000
"""The maximum number of states cached in memory between flushes."""
_LARGE_SLOT_BYTES = 48
"""A busy entity with more bytes per aggregation is cached, so that only its last hop is packed."""
type _SerializedState = tuple[bytes, bytes]
"""An entity's online store cell and its checkpoint state."""
type CheckpointChanges = Mapping[str, Sequence[tuple[bytes, bytes | None]]]
"""New values, by checkpoint space."""


class StateCache:
    """A write-back cache of the entity states in one checkpoint space.

    ``touched`` holds the keys changed since the last call to ``mark_saved``.
    """

    def __init__(self, slots: Slots, checkpoint: Checkpoint, space: str) -> None:
        self.space = space
        self.touched: set[bytes] = set()
        self._slots, self._checkpoint = slots, checkpoint
        self._states_by_key: dict[bytes, EntityState] = {}
        self._serialized: dict[bytes, _SerializedState] = {}  # unsaved, and not in the cache
        self._previous_keys: set[bytes] = set()  # of the last block

    def load(self, keys: Collection[bytes]) -> dict[bytes, EntityState]:
        """Loads these entities' states into the cache, and returns the whole mutable cache."""
        self._decode(self._uncached_dumps(keys))
        return self._states_by_key

    def apply(self, updates: TileUpdates) -> None:
        """Merges a block's updates into the states.

        Small states, and those of entities that were not in the last block, are serialized at once.
        Millions of them would fill the cache, and keep the garbage collector busy.
        """
        keys, slots, cached = updates.affected_keys, self._slots, self._states_by_key
        dumps, limit = self._uncached_dumps(keys), _LARGE_SLOT_BYTES * len(slots)
        kept = {key for key in dumps.keys() & self._previous_keys if len(dumps[key] or b"") > limit}
        kept.update(row.key for row in updates.single_events if row.key in dumps)
        self._decode({key: dumps[key] for key in kept})
        self._previous_keys = keys
        changes = dict(zip(updates.keys, updates.dumps, strict=True))
        for key in changes.keys() & cached.keys():
            cached[key].merge(changes.pop(key))
        merged = merge_dumps(slots, [*map(dumps.__getitem__, changes)], [*changes.values()])
        self._serialized.update(zip(changes, merged, strict=True))
        for row in updates.single_events:
            cached[row.key].add(row)
        self.touched |= keys

    def settled(self) -> tuple[list[Cell], list[Cell]]:
        """Serializes the modified entities and returns (online store cells, checkpoint states).

        Each state is first advanced to just after its newest event.
        """
        cells, states = [], []
        for key in sorted(self.touched):
            cell, state = self._serialized.get(key) or _serialize(self._states_by_key[key])
            cells.append((key, cell))
            states.append((key, state))
        return cells, states

    def mark_saved(self) -> None:
        """Marks all states as saved, and clears the cache if it has grown too large."""
        self.touched.clear()
        self._serialized.clear()
        if len(self._states_by_key) > MAX_CACHED_ENTITIES:
            self._states_by_key.clear()

    def _uncached_dumps(self, keys: Collection[bytes]) -> dict[bytes, bytes | None]:
        """Returns the dumps of the entities that are not in the cache, with None for new ones."""
        # The checkpoint finds keys faster in sorted order.
        missing_keys = sorted(filterfalse(self._states_by_key.__contains__, keys))
        dumps = dict(zip(missing_keys, self._checkpoint.get(self.space, missing_keys), strict=True))
        for key in dumps.keys() & self._serialized.keys():
            dumps[key] = self._serialized[key][1]
        return dumps

    def _decode(self, dumps: Mapping[bytes, bytes | None]) -> None:
        for key, dump in dumps.items():
            self._states_by_key[key] = _load(self._slots, dump)
            self._serialized.pop(key, None)


def _load(slots: Slots, dump: bytes | None) -> EntityState:
    return EntityState(slots) if dump is None else EntityState.load(slots, dump)


def _serialize(state: EntityState) -> _SerializedState:
    state.settle(state.newest + 1)
    return state.pack_head(), state.dump()
