# compiled with mypyc
"""One entity's aggregation state, from which its cell and its checkpoint are written.

Events are aggregated into tiles. Future events, such as schedules, are buffered until their time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, final

from mypy_extensions import mypyc_attr

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.cells import (
    FORMAT,
    HEAD_FORMAT,
    NEVER,
    CellWriter,
    FutureEvents,
    read_future_events,
    write_future_events,
)
from tondo.features.algebra.interface import EventOrder
from tondo.features.algebra.storage import Storage
from tondo.features.algebra.tiles import GroupTiles, add_to_tile, hop_of

if TYPE_CHECKING:
    from tondo.features.algebra.compiled import Slots
    from tondo.features.algebra.view import EventRow


@final
@mypyc_attr(acyclic=True)
class EntityState:
    """One entity's aggregation state for a view. Events can be added in any order.

    ``newest`` is the latest available_at of any added event, in µs.
    """

    def __init__(self, slots: Slots) -> None:
        storage: Storage = slots.storage
        self._storage: Final = storage
        self.newest = NEVER
        self.groups: Final = [GroupTiles(group) for group in storage.groups]
        self.waiting: FutureEvents = []

    def add(self, row: EventRow) -> None:
        """Adds an event, or buffers it if its event time is later than its available_at."""
        order: EventOrder = row.order
        self.newest = max(self.newest, order[1])
        if order[0] <= order[1]:
            self._aggregate_event(order, row.values)
        else:
            self.waiting.append((order, row.values))

    def merge(self, dump: bytes) -> None:
        """Adds the events of another state, given its ``dump``. Raises DamagedData."""
        reader = BinaryReader(dump)
        self.newest = max(self.newest, int(reader.time()))
        for slot in self._storage.slots:
            self.groups[slot.group.number].merge(slot.place, reader)
        self.waiting += read_future_events(reader)

    def settle(self, min_query_time: int) -> None:
        """Aggregates buffered events that are now due, and drops expired tiles.

        ``min_query_time`` (µs) is the lower bound on future query times. Heads pass ``newest + 1``,
        so that a cell's bytes depend only on its entity's events.
        """
        if events := self.waiting:
            self.waiting = [event for event in events if event[0][0] >= min_query_time]
            for order, values in events:
                if order[0] < min_query_time:
                    self._aggregate_event(order, values)
        for group in self.groups:
            group.expire(min_query_time)

    def _aggregate_event(self, order: EventOrder, values: tuple[Any, ...]) -> None:
        for slot in self._storage.slots:
            if slot.is_owner and values[slot.index] is not None:
                tiles = self.groups[slot.group.number].tiles_at(hop_of(slot, order[0]))
                tiles[slot.place] = add_to_tile(slot, tiles[slot.place], values[slot.index], order)

    def pack(self) -> bytes:
        """Packs the state as a tail cell."""
        return self._pack(FORMAT)

    def pack_head(self) -> bytes:
        """Packs the state as a head cell, whose format is cheap to rewrite."""
        return self._pack(HEAD_FORMAT)

    def _pack(self, cell_format: int) -> bytes:
        cell = CellWriter(cell_format, self._storage)
        for group in self.groups:
            cell.start_block()
            if cell_format == HEAD_FORMAT:
                group.write_head(cell.out)
            else:
                group.write_tail(cell.out)
        cell.start_block()
        write_future_events(self.waiting, cell.out)
        return cell.out.done()

    def dump(self) -> bytes:
        """Serializes the full state for a checkpoint."""
        out = BinaryWriter()
        out.time(self.newest)
        for slot in self._storage.slots:
            if slot.is_owner:
                self.groups[slot.group.number].dump(slot.place, out)
            else:
                out.integer(0)
        write_future_events(self.waiting, out)
        return out.done()

    @staticmethod
    def load(slots: Slots, data: bytes) -> EntityState:
        """Deserializes the output of ``dump``. Raises DamagedData if it is corrupt."""
        state = EntityState(slots)
        state.merge(data)
        return state


def merge_dumps(
    slots: Slots, dumps: list[bytes | None], changes: list[bytes]
) -> list[tuple[bytes, bytes]]:
    """Merges each change into a dump, or into nothing. Returns the head cells and the new dumps."""
    results = []
    for index, dump in enumerate(dumps):
        state = EntityState(slots)
        if dump is not None:
            state.merge(dump)
        state.merge(changes[index])
        state.settle(state.newest + 1)
        results.append((state.pack_head(), state.dump()))
    return results
