"""Merges tail cells without reading their events again.

A cell stores, for each hop, the aggregate of that hop and all later ones. Merging is associative
and commutative, so two cells' aggregates since the same hop merge into the aggregate of all their
events.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from itertools import accumulate

from tondo.features.algebra.bytes import BinaryWriter
from tondo.features.algebra.compiled import Slots
from tondo.features.algebra.kinds import Partial
from tondo.features.algebra.native_layout import native_layout
from tondo.features.algebra.segments import list_twice, prefix_entry, suffix_entry
from tondo.features.algebra.state import (
    FORMAT,
    NEVER,
    EntityState,
    OpenCell,
    pack_hops,
    read_partials,
)
from tondo.features.compiled import native
from tondo.features.values.windows import floor_to_hop


class CellMerger:
    """Merges a view's tail cells for queries at or after ``cut`` (UTC µs)."""

    def __init__(self, slots: Slots, cut: int) -> None:
        self._slots = slots
        self._cut = cut
        self._window_starts = [
            None if group.hop is None else group.oldest_hop(cut) for group in slots.groups
        ]
        self._layout = native_layout(slots)
        starts = (max(NEVER, start or 0) for start in self._window_starts)
        self._packed_starts = struct.pack(f"<{len(slots.groups)}q", *starts)

    def merge(self, old_cell: bytes, new_cell: bytes) -> bytes:
        """Returns a cell with the events of both. ``new_cell`` must be settled at the cut."""
        return self._merge_in_c(old_cell, new_cell) or self._merge_in_python(old_cell, new_cell)

    def _merge_in_c(self, old_cell: bytes, new_cell: bytes) -> bytes | None:
        """Returns None for unusual cells, such as those with NaN or with future events."""
        if self._layout is None:
            return None
        cell: bytes | None = native.merge_cells(
            self._layout, self._packed_starts, old_cell, new_cell
        )
        return cell

    def _merge_in_python(self, old_cell: bytes, new_cell: bytes) -> bytes:
        old, new = OpenCell(self._slots, old_cell), OpenCell(self._slots, new_cell)
        cells = [old, new]
        if old.waiting:  # some of these future-dated events may be due by now
            state = EntityState(self._slots)
            state.waiting = [*old.waiting, *new.waiting]
            state.settle(self._cut)
            cells.append(OpenCell(self._slots, state.pack()))
        blocks = [
            self._merge_unwindowed(cells, index)
            if start is None
            else self._merge_hops(cells, index, start)
            for index, start in enumerate(self._window_starts)
        ]
        header = self._slots.header
        offsets = list(accumulate(map(len, blocks), initial=header.size))
        blocks.append(cells[-1].block(len(blocks)))
        return header.pack(FORMAT, len(blocks), *offsets) + b"".join(blocks)

    def _merge_unwindowed(self, cells: Sequence[OpenCell], index: int) -> bytes:
        tiles = [tile for cell in cells if (tile := cell.unwindowed_partials(index))]
        if not tiles:
            return b""
        out = BinaryWriter()
        for newest_times in zip(*(times for _, times in tiles), strict=True):
            out.time(max(newest_times))
        return out.done() + self._encode_merged(index, [partials for partials, _ in tiles])

    def _merge_hops(self, cells: Sequence[OpenCell], index: int, start: int) -> bytes:
        old, new, *others = cells
        hops = {hop for cell in (old, *others) for hop in cell.hops(index) if hop >= start}
        if not hops:
            return new.block(index)
        all_hops, suffixes = sorted(hops.union(new.hops(index))), []
        if self._slots.groups[index].segment:
            return self._merge_segments(cells, index, all_hops)
        for hop in all_hops:
            partials = [part for cell in cells if (part := cell.partials_since(index, hop))]
            suffixes.append(self._encode_merged(index, partials))
        return pack_hops(all_hops, suffixes)

    def _merge_segments(self, cells: Sequence[OpenCell], index: int, hops: Sequence[int]) -> bytes:
        group, merged_entries = self._slots.groups[index], []
        tables = [(cell.hops(index), cell.entries(index)) for cell in cells]
        for hop in hops:
            segment_start = floor_to_hop(hop, group.segment)
            for find, start, end in (
                (prefix_entry, segment_start, hop + 1),
                (suffix_entry, hop, segment_start + group.segment),
            ):
                parts = [entries[i] for table, entries in tables for i in find(table, start, end)]
                if len(parts) > 1:
                    parts = [self._encode_merged(index, [read_partials(group, p) for p in parts])]
                merged_entries += parts
        return pack_hops(list_twice(hops), merged_entries)

    def _encode_merged(self, index: int, partials_by_cell: Sequence[Sequence[Partial]]) -> bytes:
        group, encoders = self._slots.groups[index], self._slots.encoders
        merged, *others = partials_by_cell
        for partials in others:
            operands = zip(group.algebras, merged, partials, strict=True)
            merged = [algebra.merge(left, right) for algebra, left, right in operands]
        return b"".join(
            [encoders[slot](part) for slot, part in zip(group.members, merged, strict=True)]
        )
