"""A stream worker's in-memory cache of entity states, backed by its checkpoint."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TypeAlias

from tondo.features.algebra.compiled import Slots
from tondo.features.algebra.state import EntityState
from tondo.features.online.store import Cell
from tondo.features.stream.checkpoint import Checkpoint

MAX_CACHED_ENTITIES = 100_000
"""The maximum number of states cached in memory between flushes."""
CheckpointChanges: TypeAlias = Mapping[str, Sequence[Cell]]
"""New values, by checkpoint space."""


class StateCache:
    """A write-back cache of the entity states in one checkpoint space.

    ``touched`` holds the keys changed since the last call to ``saved``.
    """

    def __init__(self, slots: Slots, checkpoint: Checkpoint, space: str) -> None:
        self.space = space
        self.touched: set[bytes] = set()
        self._slots, self._checkpoint = slots, checkpoint
        self._states_by_key: dict[bytes, EntityState] = {}

    def load(self, keys: Collection[bytes]) -> dict[bytes, EntityState]:
        """Loads these entities' states into the cache, and returns the whole mutable cache."""
        states, slots = self._states_by_key, self._slots
        missing_keys = [key for key in keys if key not in states]
        for key, raw_state in zip(
            missing_keys, self._checkpoint.get(self.space, missing_keys), strict=True
        ):
            states[key] = (
                EntityState(slots) if raw_state is None else EntityState.load(slots, raw_state)
            )
        return states

    def settled(self) -> tuple[list[Cell], list[Cell]]:
        """Serializes the modified entities and returns (online store cells, checkpoint states).

        Each state is first advanced to just after its newest event.
        """
        cells, states = [], []
        for key in sorted(self.touched):
            state = self._states_by_key[key]
            state.settle(state.newest + 1)
            cells.append((key, state.pack_head()))
            states.append((key, state.dump()))
        return cells, states

    def mark_saved(self) -> None:
        """Marks all states as saved, and clears the cache if it has grown too large."""
        self.touched.clear()
        if len(self._states_by_key) > MAX_CACHED_ENTITIES:
            self._states_by_key.clear()
