"""Lists what a copy of a view lacks, as a stream of frames.

Tail layers never change, so a copy mirrors them by name. Heads change all the time, and cannot be
read in one transaction. So each head cell is sent with the positions at which it was read, and the
view's own positions are read first: every entity has then reached at least those.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import astuple, dataclass
from functools import partial
from itertools import batched
from typing import Any

from tondo.features.online.copying.selection import Selection
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Head, Version
from tondo.features.online.scanning import (
    ScannableStore,
    read_version,
    scan_head_entities,
    version_changed_error,
)
from tondo.features.online.store import Cell, batch_cells

Frame = Sequence[Any]
"""``(STATE, data)`` first, then any ``(LAYER, name, cells)`` and ``(HEADS, name, entities)``.

A layer's cells are (key, cell) pairs. An entity in the heads is (key, cells, positions).
"""
STATE, LAYER, HEADS = "state", "layer", "heads"
ChangedKeys = Callable[[Sequence[Head], Sequence[Head]], Iterable[bytes] | None]
"""Returns the keys with events between two sets of positions, or None if they are unknown."""
_FRAME_BYTES, _FRAME_CELLS = 1 << 20, 2_000
_READ_KEYS = 250


@dataclass(frozen=True, slots=True)
class CopyState:
    """What a copy has of a view.

    Attributes:
        layers: The names of the tail's layers, newest first.
        heads: A name for the heads. While it stays the same, they only gain events.
        positions: The position that every entity has reached, by partition.
    """

    version: Version
    layers: tuple[str, ...]
    heads: str
    positions: tuple[Head, ...]

    def data(self) -> list[Any]:
        """Converts the state to JSON data."""
        return list(astuple(self))

    @classmethod
    def from_data(cls, data: Sequence[Any]) -> CopyState:
        """Builds a state from its JSON data."""
        version, layers, heads, positions = data
        return cls(Version(*version), tuple(layers), heads, tuple(Head(*p) for p in positions))


@dataclass(frozen=True, slots=True)
class Epochs:
    """Strings that change whenever stored cells may have changed under the same name.

    That is so after an ``erasure``. For heads it is also so after a ``restart`` of the platform,
    which may have been restored with other events at the same offsets.
    """

    erasure: str = ""
    restart: str = ""


def current_state(store: ScannableStore, version: Version, epochs: Epochs) -> CopyState:
    """Returns the state of a copy that is up to date. Raises Unavailable if it was dropped."""
    entry = store.entry(version)
    if not entry.layers:
        raise version_changed_error(version)
    suffix = f"#{epochs.erasure}" if entry.has_erasures else ""
    layers = tuple(layer.name + suffix for layer in entry.layers)
    heads = f"heads of {layers[0]} in {version.number}.{version.cut}/{epochs.restart}"
    return CopyState(version, layers, heads, store.head_positions(version))


def view_changes(
    store: ScannableStore,
    version: Version,
    *,
    since: CopyState | None = None,
    epochs: Epochs | None = None,
    changed_keys: ChangedKeys | None = None,
    selection: Selection | None = None,
) -> Iterator[Frame]:
    """Yields the frames that bring a copy from the state ``since`` to a version's current state.

    Without ``changed_keys``, all head cells are sent whenever there are new events. Raises
    Unavailable, possibly after the last frame, if the version was dropped or rewritten meanwhile.
    """
    entry, state = store.entry(version), current_state(store, version, epochs or Epochs())
    if selection is not None and (keys := selection.whole_keys()) is not None:
        yield STATE, CopyState(version, state.layers[:1], state.heads, state.positions).data()
        for entities in _read_entities(store, state, keys):
            tails = [(key, cells.tail) for key, cells in entities if cells.tail is not None]
            yield LAYER, state.layers[0], tails
            yield _heads_frame(state, entities)
    else:
        yield STATE, state.data()
        for name, layer in zip(state.layers, entry.layers, strict=False):
            if since is None or name not in since.layers:
                cells = _select(store.scan_layer(version, layer), selection)
                for batch in batch_cells(cells, _FRAME_BYTES, _FRAME_CELLS):
                    yield LAYER, name, list(batch.items())
        head_keys = _head_keys(store, state, since, changed_keys)
        if selection is not None:
            head_keys = filter(selection.includes, head_keys)
        yield from map(partial(_heads_frame, state), _read_entities(store, state, head_keys))
    latest_entry = store.entry(version)
    if (latest_entry.layers, latest_entry.has_erasures) != (entry.layers, entry.has_erasures):
        raise version_changed_error(version)


def continues(since: CopyState, state: CopyState) -> bool:
    """Whether the heads in ``since`` are an earlier stage of those in ``state``."""
    return since.heads == state.heads and all(
        old.offset <= new.offset for old, new in zip(since.positions, state.positions, strict=True)
    )


def _select(cells: Iterable[Cell], selection: Selection | None) -> Iterable[Cell]:
    return cells if selection is None else (each for each in cells if selection.includes(each[0]))


def _head_keys(
    store: ScannableStore,
    state: CopyState,
    since: CopyState | None,
    changed_keys: ChangedKeys | None,
) -> Iterable[bytes]:
    if since is not None and continues(since, state):
        if [head.offset for head in since.positions] == [head.offset for head in state.positions]:
            return ()
        keys = changed_keys(since.positions, state.positions) if changed_keys else None
        if keys is not None:
            return keys
    return scan_head_entities(store, state.version) if state.positions else ()


def _read_entities(
    store: ScannableStore, state: CopyState, keys: Iterable[bytes]
) -> Iterator[list[tuple[bytes, EntityCells]]]:
    for batch in batched(keys, _READ_KEYS, strict=False):
        entities = read_version(store, state.version, batch)
        for positions in {cells.positions for cells in entities}:
            # This happens if the store fails over to a replica that lags.
            if any(a.offset < b.offset for a, b in zip(positions, state.positions, strict=True)):
                raise version_changed_error(state.version)
        yield list(zip(batch, entities, strict=True))


def _heads_frame(state: CopyState, entities: Iterable[tuple[bytes, EntityCells]]) -> Frame:
    rows = [
        (key, cells.heads, [(head.offset, head.newest, head.through) for head in cells.positions])
        for key, cells in entities
        if any(cell is not None for cell in cells.heads)
    ]
    return HEADS, state.heads, rows
