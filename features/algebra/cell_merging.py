# compiled with mypyc
"""Merges tail cells without reading their events again.

A cell stores, for each hop, the aggregate of that hop and all later ones. Merging is associative
and commutative, so two cells' aggregates since the same hop merge into the aggregate of all their
events.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, final

from mypy_extensions import i64

from tondo.features.algebra.bytes import BinaryWriter
from tondo.features.algebra.cells import FORMAT, CellWriter, HopTable, OpenCell, write_hops
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.storage import Group, Storage

if TYPE_CHECKING:
    from tondo.features.algebra.compiled import Slots


@final
class CellMerger:
    """Merges a view's tail cells for queries at or after ``cut`` (UTC µs)."""

    def __init__(self, slots: Slots, cut: int) -> None:
        self._slots: Final = slots
        self._storage: Final[Storage] = slots.storage
        self._cut: Final = cut

    def merge(self, old_cell: bytes, new_cell: bytes) -> bytes:
        """Returns a cell with the events of both. ``new_cell`` must be settled at the cut."""
        storage = self._storage
        old, new = OpenCell(storage, old_cell), OpenCell(storage, new_cell)
        cell = self._merge(old, new, new)
        if not old.waiting:
            return cell
        state = EntityState(self._slots)  # some of these future events may be due by now
        state.waiting = old.waiting + (new.waiting or [])
        state.settle(self._cut)
        due = OpenCell(storage, state.pack())
        return self._merge(due, OpenCell(storage, cell), due)

    def _merge(self, old: OpenCell, new: OpenCell, with_future: OpenCell) -> bytes:
        cell = CellWriter(FORMAT, self._storage)
        for group in self._storage.groups:
            cell.start_block()
            if not group.hop:
                self._merge_unwindowed(group, old, new, cell.out)
                continue
            a = old.hops(group)
            first = a.index_from(group.oldest_hop(self._cut))
            if first == a.count:
                cell.out.written(new.block(group.number))
            else:
                _merge_tables(group, a, first, new.hops(group), cell.out)
        cell.start_block()
        cell.out.written(with_future.block(len(self._storage.groups)))
        return cell.out.done()

    def _merge_unwindowed(
        self, group: Group, old: OpenCell, new: OpenCell, out: BinaryWriter
    ) -> None:
        a, b = old.unwindowed(group), new.unwindowed(group)
        if a is None or b is None:
            out.written((new if a is None else old).block(group.number))
            return
        for index in group.members:
            slot = self._storage.slots[index]
            out.time(max(old.newest_time(slot), new.newest_time(slot)))
        for algebra in group.algebras:
            algebra.merge_encoded(a, b, out)


def _merge_tables(group: Group, a: HopTable, i: i64, b: HopTable, out: BinaryWriter) -> None:
    """Writes the hops of ``a`` from the index ``i`` on, merged with all of ``b``."""
    hops, entries, scratch = list[int](), list[bytes](), BinaryWriter()
    j: i64 = 0
    step: i64 = 2 if group.segment else 1
    while i < a.count or j < b.count:
        is_in_a = j >= b.count or (i < a.count and a.hop(i) <= b.hop(j))
        is_in_b = i >= a.count or (j < b.count and b.hop(j) <= a.hop(i))
        hop = int(a.hop(i) if is_in_a else b.hop(j))
        if group.segment:
            start = hop // group.segment * group.segment
            x, y = a.prefix_index(start, hop + 1), b.prefix_index(start, hop + 1)
            hops.append(hop)
            entries.append(_merge_entries(group, a, x, b, y, scratch))
            end = start + group.segment
            x, y = a.suffix_index(hop, end), b.suffix_index(hop, end)
        else:
            x, y = i if i < a.count else -1, j if j < b.count else -1
        hops.append(hop)
        entries.append(_merge_entries(group, a, x, b, y, scratch))
        i += step if is_in_a else 0
        j += step if is_in_b else 0
    write_hops(hops, entries, out)


def _merge_entries(
    group: Group, a: HopTable, i: i64, b: HopTable, j: i64, scratch: BinaryWriter
) -> bytes:
    """Merges an entry of each table. An index of −1 stands for none."""
    if i < 0 or j < 0:
        return b.entry(j) if i < 0 else a.entry(i)
    left, right = a.reader(i), b.reader(j)
    for algebra in group.algebras:
        algebra.merge_encoded(left, right, scratch)
    return scratch.done()
