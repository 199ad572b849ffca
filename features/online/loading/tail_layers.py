"""Decides which layers an updated tail shares with its base version, and which it merges.

An update writes the changed cells as a new layer on top of the base's layers. Layers are never
modified, so publication and rollback stay atomic. Every layer costs a lookup on each read, so an
update also copies small layers into its own, as in a log-structured merge tree. Copying a cell is
much cheaper than computing it.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from tondo.features.errors import Conflict
from tondo.features.online.catalog import Entries, TailFile, get_entry, mark_erased, with_tail
from tondo.features.online.provenance import Version
from tondo.features.online.store import Cell

MAX_LAYERS = 3
_MERGE_RATIO = 4
"""A layer joins a merge unless it is this many times larger than the layer above it."""


@dataclass(frozen=True, slots=True)
class TailUpdate:
    """A plan for writing the tail of ``version``. Without a base, it is written from scratch.

    Attributes:
        cells: The new cells, which override all others.
        merged: The layers to copy into the new layer, oldest first.
        shared: The layers that remain below the new layer, newest first.
        is_empty: Whether no cell changes, so that no layer needs to be written.
    """

    version: Version
    cells: Iterable[Cell]
    base: Version | None = None
    merged: tuple[TailFile, ...] = ()
    shared: tuple[TailFile, ...] = ()
    is_empty: bool = False

    @classmethod
    def plan(
        cls, entries: Entries, version: Version, base: Version, cells: Iterable[Cell]
    ) -> TailUpdate:
        """Plans an update of the tail of ``base``. Raises Conflict if that tail does not exist."""
        layers = _inherited_layers(entries, base)
        if not layers:
            raise base_changed_error(base)
        remaining_cells = iter(cells)
        first_cell = next(remaining_cells, None)
        if first_cell is None:
            return cls(version, (), base, shared=layers, is_empty=True)
        count = _count_layers_to_merge([layer.size for layer in layers])
        cells = itertools.chain([first_cell], remaining_cells)
        return cls(version, cells, base, merged=layers[:count][::-1], shared=layers[count:])

    def commit(self, entries: Entries, layer: TailFile | None = None) -> Entries:
        """Returns the entries with the new tail. Raises Conflict if the base has changed."""
        planned_layers = (*reversed(self.merged), *self.shared)
        if self.base is not None and _inherited_layers(entries, self.base) != planned_layers:
            raise base_changed_error(self.base)
        layers = self.shared if layer is None else (layer, *self.shared)
        entries = with_tail(entries, self.version, *layers)
        if self.base is not None and get_entry(entries, self.base).has_erasures:
            return tuple(mark_erased(e) if e.version == self.version else e for e in entries)
        return entries


def base_changed_error(base: Version) -> Conflict:
    """Returns the error for a version that changed while the next one was built from it."""
    return Conflict(
        f"version {base.number} of view {base.view} changed during an incremental materialization",
        "Materialize the view again.",
    )


def _inherited_layers(entries: Entries, base: Version) -> tuple[TailFile, ...]:
    layers = get_entry(entries, base).layers
    return tuple(replace(layer, written_by=layer.written_by or base.number) for layer in layers)


def _count_layers_to_merge(sizes: Sequence[int]) -> int:
    """Returns how many of the newest layers to merge, given all sizes, newest first."""
    *upper_sizes, bottom_size = sizes
    if 2 * sum(upper_sizes) >= bottom_size:  # reclaim the space of overridden cells
        return len(sizes)
    if len(sizes) < MAX_LAYERS:
        return 0
    return 2 if _MERGE_RATIO * sizes[0] >= sizes[1] else 1
