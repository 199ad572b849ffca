"""A stream worker's in-memory cache of entity states, backed by its checkpoint."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TypeAlias

from tondo.features.algebra.compiled import Slots
from tondo.features.algebra.state import EntityState
from tondo.features.batch.tile_updates import TileUpdates
from tondo.features.online.store import Cell
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.first_states import FirstStates, SerializedState

MAX_CACHED_ENTITIES = 100_000
"""The maximum number of states cached in memory between flushes."""
_MIN_NEW_ENTITIES, _MIN_NEW_SHARE = 32, 0.2
"""With fewer new entities in a block, ``FirstStates`` costs more than it saves."""
CheckpointChanges: TypeAlias = Mapping[str, Sequence[Cell]]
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
        self._first_states: dict[bytes, SerializedState] = {}  # unsaved, and not in the cache

    def load(self, keys: Collection[bytes]) -> dict[bytes, EntityState]:
        """Loads these entities' states into the cache, and returns the whole mutable cache."""
        for key in self._load_existing(keys):
            self._states_by_key[key] = EntityState(self._slots)
        return self._states_by_key

    def apply(self, updates: TileUpdates, first_states: FirstStates) -> None:
        """Merges a block's updates into the states. ``first_states`` belongs to these updates."""
        keys = updates.affected_keys
        new_keys = self._load_existing(keys)
        if len(new_keys) >= max(_MIN_NEW_ENTITIES, _MIN_NEW_SHARE * len(keys)):
            states = first_states.by_key
            self._first_states |= {key: states[key] for key in new_keys if key in states}
            updates = _without_entities(updates, self._first_states)
        for key in new_keys:
            if key not in self._first_states:
                self._states_by_key[key] = EntityState(self._slots)
        updates.apply_to(self._states_by_key)
        self.touched |= keys

    def settled(self) -> tuple[list[Cell], list[Cell]]:
        """Serializes the modified entities and returns (online store cells, checkpoint states).

        Each state is first advanced to just after its newest event.
        """
        cells, states = [], []
        for key in sorted(self.touched):
            cell, state = self._first_states.get(key) or _serialize(self._states_by_key[key])
            cells.append((key, cell))
            states.append((key, state))
        return cells, states

    def mark_saved(self) -> None:
        """Marks all states as saved, and clears the cache if it has grown too large."""
        self.touched.clear()
        self._first_states.clear()
        if len(self._states_by_key) > MAX_CACHED_ENTITIES:
            self._states_by_key.clear()

    def _load_existing(self, keys: Collection[bytes]) -> list[bytes]:
        """Loads the states that exist into the cache, and returns the keys that have none."""
        missing_keys, new_keys = [key for key in keys if key not in self._states_by_key], []
        saved_states = self._checkpoint.get(self.space, missing_keys)
        for key, saved_state in zip(missing_keys, saved_states, strict=True):
            data = self._first_states.pop(key)[1] if key in self._first_states else saved_state
            if data is None:
                new_keys.append(key)
            else:
                self._states_by_key[key] = EntityState.load(self._slots, data)
        return new_keys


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
