"""A stream worker's in-memory cache of entity states, backed by its checkpoint."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from tondo.features.algebra.compiled import Slots
from tondo.features.algebra.state import EntityState
from tondo.features.batch.tile_updates import TileUpdates
from tondo.features.online.store import Cell
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.first_states import SerializedState
from tondo.features.stream.state_merging import StateMerger

MAX_CACHED_ENTITIES = 100_000
"""The maximum number of states cached in memory between flushes."""
_LARGE_SLOT_BYTES = 256
"""A busy entity with more bytes per aggregation is cached, so that only its last hop is packed."""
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
        self._serialized: dict[bytes, SerializedState] = {}  # unsaved, and not in the cache
        self._previous_keys: set[bytes] = set()  # of the last block

    def load(self, keys: Collection[bytes]) -> dict[bytes, EntityState]:
        """Loads these entities' states into the cache, and returns the whole mutable cache."""
        self._decode(self._uncached_dumps(keys))
        return self._states_by_key

    def apply(self, merger: StateMerger) -> None:
        """Merges a block's updates into the states."""
        updates, keys = merger.updates, merger.updates.affected_keys
        dumps = self._uncached_dumps(keys)
        max_bytes = _LARGE_SLOT_BYTES * len(self._slots)
        for key in dumps.keys() & self._previous_keys:
            if len(dumps[key] or b"") > max_bytes:
                self._decode({key: dumps.pop(key)})
        self._previous_keys = keys
        merged_states = merger.merge(dumps)
        self._serialized |= merged_states
        self._decode({key: dump for key, dump in dumps.items() if key not in merged_states})
        if merged_states:
            updates = _without_entities(updates, merged_states)
        updates.apply_to(self._states_by_key)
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
        missing_keys = sorted(key for key in keys if key not in self._states_by_key)
        saved_dumps = self._checkpoint.get(self.space, missing_keys)
        return {
            key: self._serialized[key][1] if key in self._serialized else dump
            for key, dump in zip(missing_keys, saved_dumps, strict=True)
        }

    def _decode(self, dumps: Mapping[bytes, bytes | None]) -> None:
        for key, dump in dumps.items():
            self._states_by_key[key] = (
                EntityState(self._slots) if dump is None else EntityState.load(self._slots, dump)
            )
            self._serialized.pop(key, None)


def _serialize(state: EntityState) -> SerializedState:
    state.settle(state.newest + 1)
    return state.pack_head(), state.dump()


def _without_entities(updates: TileUpdates, keys: Collection[bytes]) -> TileUpdates:
    """Omits the updates for these entities, which must not have future events."""
    entities = [entity for entity, key in enumerate(updates.keys) if key not in keys]
    indexes = {entity: index for index, entity in enumerate(entities)}
    return TileUpdates(
        keys=[updates.keys[entity] for entity in entities],
        newest=[updates.newest[entity] for entity in entities],
        by_slot=[
            [(indexes[entity], hop, tile) for entity, hop, tile in tiles if entity in indexes]
            if entities
            else []
            for tiles in updates.by_slot
        ],
        waiting=updates.waiting,
    )
