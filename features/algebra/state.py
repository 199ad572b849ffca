"""The aggregated events of one entity in one view, and their packed form in the online store.

Events are aggregated in *tiles*: one partial for each hop of a window, or a single one without a
window. Events that have not happened yet (schedules) wait separately until their event time.

A packed cell holds the *suffixes* of the tiles: the partial of each hop merged with all later ones.
A read finds the start of its window by bisection and decodes one partial, whatever the aggregation,
and nothing has to be subtracted when a hop leaves the window. The partials of a group are stored
side by side, so one bisection finds them all.

The cell of a head is rewritten often, while events are added to the latest hop. It therefore stores
that hop separately: the other suffixes exclude it, and a read merges the two. All but the latest
hop can then be packed once.
"""

from __future__ import annotations

import struct
import sys
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate, zip_longest
from typing import Any

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.compiled import FAILED, AggregationGroup, CompiledAggregation, Slots
from tondo.features.algebra.kinds import Algebra, Order, Partial
from tondo.features.algebra.view import EventRow
from tondo.features.errors import DamagedData
from tondo.features.values.windows import floor_to, window_start

FORMAT, HEAD_FORMAT = 1, 2
"""The formats of a tail's cell and of a head's, which stores the latest hop separately."""
NEVER = -(1 << 63)
_HINT = "Materialize the view again."
_HOP_BYTES, _OFFSET_BYTES = 8, 4
_OFFSET = struct.Struct("<I")
_HOPS_HEADER = struct.Struct("<Iq")
"""The number of hops, and the first of them."""
FutureEvents = list[tuple[Order, tuple[Any, ...]]]
Tiles = Sequence[dict[int, Partial]]
"""Partials, indexed by aggregation and then by hop start (µs)."""


class EntityState:
    """The tiles of one entity in one view. Events can be added in any order.

    ``newest`` is the latest available_at among them, in µs.
    """

    __slots__ = ("_closed", "_slots", "newest", "tiles", "waiting")

    def __init__(self, slots: Slots) -> None:
        self._slots = slots
        self.newest = NEVER
        self.tiles: list[dict[int, Partial]] = [{} for _ in slots]
        self.waiting: FutureEvents = []
        self._closed: dict[int, ClosedHops] = {}

    def add(self, row: EventRow) -> None:
        """Adds an event; it waits if its event time is after its available_at."""
        time, available, _ = row.order
        self.newest = max(self.newest, available)
        if time <= available:
            self._settle(row.order, row.values)
        else:
            self.waiting.append((row.order, row.values))

    def merge(self, number: int, hop: int, tile: Partial) -> None:
        """Merges a tile into the tile of aggregation ``number`` for a hop (µs)."""
        tiles, slot = self.tiles[number], self._slots[number]
        self._invalidate(number, hop)
        existing = tiles.get(hop)
        if existing is None:
            tiles[hop] = tile
        elif slot.hop is None:
            tiles[hop] = slot.algebra.merge(existing[0], tile[0]), max(existing[1], tile[1])
        else:
            tiles[hop] = slot.algebra.merge(existing, tile)

    def settle(self, settled: int) -> None:
        """Moves waiting events that have happened to tiles, and drops tiles outside all windows.

        ``settled`` (µs) is the earliest time for which values will be read from now on. For a head
        that is ``newest + 1``, so that its bytes depend only on the entity's own events.
        """
        if self.waiting:
            due = [event for event in self.waiting if event[0][0] < settled]
            self.waiting = [event for event in self.waiting if event[0][0] >= settled]
            for order, values in due:
                self._settle(order, values)
        starts: dict[tuple[int, int], int] = {}  # many aggregations have the same window
        for number, tiles in enumerate(self.tiles):
            slot = self._slots[number]
            if tiles and slot.window is not None and slot.hop is not None:
                window_and_hop = slot.window, slot.hop
                start = starts.get(window_and_hop)
                if start is None:
                    start = starts[window_and_hop] = window_start(settled, *window_and_hop)
                expired_hops = [hop for hop in tiles if hop < start]
                for hop in expired_hops:
                    del tiles[hop]
                if expired_hops:  # perhaps even the latest: an event can arrive after its window
                    self._closed.pop(self._slots.places[number][0], None)

    def _settle(self, order: Order, values: tuple[Any, ...]) -> None:
        for number, value in enumerate(values):
            if value is not None:
                slot = self._slots[number]
                self._invalidate(number, 0 if slot.hop is None else floor_to(order[0], slot.hop))
                add_to_tiles(slot, self.tiles[number], value, order)

    def _invalidate(self, number: int, hop: int) -> None:
        """Drops the cached bytes of a group if a hop other than the latest is about to change."""
        if self._closed:
            group = self._slots.places[number][0]
            closed = self._closed.get(group)
            if closed is not None and closed.latest != hop:
                del self._closed[group]

    def pack(self) -> bytes:
        """Packs the state as a tail cell."""
        return self._cell(FORMAT, [_pack_group(g, self.tiles) for g in self._slots.groups])

    def pack_head(self) -> bytes:
        """Packs the state as a head cell, whose format is cheap to rewrite."""
        return self._cell(
            HEAD_FORMAT, [self._pack_head_group(n) for n in range(len(self._slots.groups))]
        )

    def _cell(self, kind: int, blocks: list[bytes]) -> bytes:
        blocks.append(_pack_waiting(self.waiting))
        header = self._slots.header
        starts = accumulate(map(len, blocks[:-1]), initial=header.size)
        return header.pack(kind, len(blocks), *starts) + b"".join(blocks)

    def _pack_head_group(self, number: int) -> bytes:
        group = self._slots.groups[number]
        if group.hop is None:
            return _pack_unwindowed(group, self.tiles)
        closed, out = self._closed_hops(number), BinaryWriter()
        if closed.latest is not None:
            for index, algebra in zip(group.members, group.algebras, strict=True):
                tile = self.tiles[index].get(closed.latest)
                algebra.write(algebra.empty() if tile is None else tile, out)
        return closed.packed + out.done()

    def _closed_hops(self, number: int) -> ClosedHops:
        closed = self._closed.get(number)
        if closed is None:
            closed = self._closed[number] = pack_closed_hops(self._slots.groups[number], self.tiles)
        return closed

    def dump(self) -> bytes:
        """Serializes the full state for a checkpoint."""
        out = BinaryWriter()
        out.time(self.newest)
        for index, (slot, tiles) in enumerate(zip(self._slots, self.tiles, strict=True)):
            out.whole(len(tiles))
            latest: int | None = 0
            if slot.hop is not None:
                number, member_index = self._slots.places[index]
                closed = self._closed_hops(number)
                latest = closed.latest
                out.written(closed.dumped[member_index])
            if latest is not None and latest in tiles:
                out.whole(latest)
                _write_tile(slot, tiles[latest], out)
        _write_waiting(self.waiting, out)
        return out.done()

    @classmethod
    def load(cls, slots: Slots, data: bytes) -> EntityState:
        """Restores the state from ``dump``. Raises DamagedData."""
        state, source = cls(slots), BinaryReader(data)
        state.newest = source.time()
        for slot, tiles in zip(slots, state.tiles, strict=True):
            for _ in range(source.whole()):
                hop = source.whole()
                tiles[hop] = _read_tile(slot, source)
        state.waiting = _read_waiting(source)
        return state


def add_to_tiles(
    slot: CompiledAggregation, tiles: dict[int, Partial], value: Any, order: Order
) -> None:
    """Adds a value to the tile of its hop.

    Without a window there is a single tile: (partial, the newest event time in it).
    """
    if slot.hop is None:
        existing, newest = tiles.get(0) or (slot.algebra.empty(), NEVER)
        tiles[0] = (
            slot.algebra.add(existing, value, order),
            newest_event_time(newest, value, order),
        )
        return
    hop = floor_to(order[0], slot.hop)
    existing = tiles.get(hop)
    tiles[hop] = slot.algebra.add(
        slot.algebra.empty() if existing is None else existing, value, order
    )


def newest_event_time(newest: int, value: Any, order: Order) -> int:
    """The newest event time (µs) after adding a value; in a group, None does not count."""
    if isinstance(value, tuple) and value[1] is None:
        return newest
    return max(newest, order[0])


class OpenCell:
    """A packed cell, decoded on demand and only once. Raises DamagedData."""

    __slots__ = ("_blocks", "_data", "_decoded", "_is_head", "slots", "waiting")

    def __init__(self, slots: Slots, data: bytes) -> None:
        try:
            cell_format, count, *blocks = slots.header.unpack_from(data)
        except struct.error:
            raise DamagedData("a stored cell is truncated", _HINT) from None
        if count != len(blocks) or (cell_format != HEAD_FORMAT and cell_format != FORMAT):
            raise DamagedData(
                "a stored cell belongs to another view or has an unknown format", _HINT
            )
        self.slots = slots
        self._is_head = cell_format == HEAD_FORMAT
        self._data = data
        self._blocks = blocks
        self._decoded: dict[Any, Any] = {}
        waiting = blocks[-1]
        is_empty = data[waiting : waiting + 1] == _NONE_WAITING
        self.waiting: FutureEvents = [] if is_empty else _read_waiting(BinaryReader(data, waiting))

    def whole(self, number: int) -> tuple[list[Partial], tuple[int, ...]] | None:
        """The partials of a group without a window, and the newest event time in each (µs).

        None if the group is empty.
        """
        if number not in self._decoded:
            self._decoded[number] = self._read_unwindowed(number)
        decoded: tuple[list[Partial], tuple[int, ...]] | None = self._decoded[number]
        return decoded

    def since(self, number: int, start: int) -> list[Partial] | None:
        """The partials of a group over all hops from ``start`` (µs) on; None if there are none."""
        hops, offset_table = self._decoded.get(number) or self._read_hops(number)
        index = bisect_left(hops, start)
        if index == len(hops):
            return None
        key = (number, index)
        parts: list[Partial] | None = self._decoded.get(key)
        if parts is None:
            (offset,) = _OFFSET.unpack_from(self._data, offset_table + _OFFSET_BYTES * index)
            source = BinaryReader(self._data, offset_table + _OFFSET_BYTES * len(hops) + offset)
            algebras = self.slots.groups[number].algebras
            parts = [algebra.read(source) for algebra in algebras]
            if self._is_head and index + 1 < len(hops):
                latest = self.since(number, hops[-1]) or ()
                parts = [a.merge(x, y) for a, x, y in zip(algebras, parts, latest, strict=True)]
            self._decoded[key] = parts
        return parts

    def locate_since(
        self, number: int, start: int, buffers: list[bytes], offsets: list[int]
    ) -> None:
        """Appends the bytes and offsets of the partials that ``since`` would merge, if any."""
        data, at = self._data, self._blocks[number]
        if at + _OFFSET_BYTES == self._blocks[number + 1]:
            return
        count, earliest = _HOPS_HEADER.unpack_from(data, at)
        offset_table = at + _OFFSET_BYTES + _HOP_BYTES * count
        partials = offset_table + _OFFSET_BYTES * count
        index = 0
        if earliest < start:
            index = bisect_left(_hops(data[at + _OFFSET_BYTES : offset_table]), start)
            if index == count:
                return
        buffers.append(data)
        offsets.append(
            partials + _OFFSET.unpack_from(data, offset_table + _OFFSET_BYTES * index)[0]
        )
        if self._is_head and index + 1 < count:
            buffers.append(data)
            offsets.append(partials + _OFFSET.unpack_from(data, partials - _OFFSET_BYTES)[0])

    def locate_unwindowed(self, number: int, buffers: list[bytes], offsets: list[int]) -> None:
        """Appends the bytes and offset of a group without a window, unless it is empty.

        The group's data starts with the newest event times.
        """
        start = self._blocks[number]
        if start != self._blocks[number + 1]:
            buffers.append(self._data)
            offsets.append(start)

    def _read_unwindowed(self, number: int) -> tuple[list[Partial], tuple[int, ...]] | None:
        start = self._blocks[number]
        if start == self._blocks[number + 1]:
            return None
        source, algebras = BinaryReader(self._data, start), self.slots.groups[number].algebras
        newest = source.many_times(len(algebras))
        return [algebra.read(source) for algebra in algebras], newest

    def _read_hops(self, number: int) -> tuple[Sequence[int], int]:
        """The hops of a group (µs), and where the offsets of their partials are stored."""
        at, data = self._blocks[number], self._data
        count = int.from_bytes(data[at : at + 4], "little")
        offset_table = at + 4 + _HOP_BYTES * count
        if offset_table + _OFFSET_BYTES * count > len(data):
            raise DamagedData("a stored cell is truncated", _HINT)
        hops = self._decoded[number] = _hops(data[at + 4 : offset_table]), offset_table
        return hops


def _hops(data: bytes) -> Sequence[int]:
    if sys.byteorder == "little":
        return memoryview(data).cast("q")
    return struct.unpack(f"<{len(data) // _HOP_BYTES}q", data)


def _pack_group(group: AggregationGroup, tiles: Sequence[dict[int, Partial]]) -> bytes:
    if group.hop is None:
        return _pack_unwindowed(group, tiles)
    hops = hops_of(group, tiles)
    return pack_hops(hops, suffixes(group, tiles, hops))


def _pack_unwindowed(group: AggregationGroup, tiles: Sequence[dict[int, Partial]]) -> bytes:
    out = BinaryWriter()
    member_tiles = [tiles[index].get(0) for index in group.members]
    if any(member_tiles):
        for tile in member_tiles:
            out.time(NEVER if tile is None else tile[1])
        for algebra, tile in zip(group.algebras, member_tiles, strict=True):
            algebra.write(algebra.empty() if tile is None else tile[0], out)
    return out.done()


def _pack_waiting(waiting: FutureEvents) -> bytes:
    out = BinaryWriter()
    _write_waiting(waiting, out)
    return out.done()


def _write_tile(slot: CompiledAggregation, tile: Partial, out: BinaryWriter) -> None:
    if slot.hop is None:
        partial, newest = tile
        out.time(newest)
        slot.algebra.write(partial, out)
    else:
        slot.algebra.write(tile, out)


def _read_tile(slot: CompiledAggregation, source: BinaryReader) -> Partial:
    if slot.hop is None:
        newest = source.time()
        return slot.algebra.read(source), newest
    return slot.algebra.read(source)


def _write_waiting(waiting: FutureEvents, out: BinaryWriter) -> None:
    out.whole(len(waiting))
    for order, values in sorted(waiting, key=lambda event: (event[0][:2], repr(event))):
        out.value(list(order))
        out.whole(len(values))
        for value in values:
            out.value("!" if value is FAILED else [value] if value is not None else None)


def _read_waiting(source: BinaryReader) -> FutureEvents:
    return [
        (tuple(source.value()), tuple(_read_value(source) for _ in range(source.whole())))
        for _ in range(source.whole())
    ]


def _read_value(source: BinaryReader) -> Any:
    value = source.value()
    if value is None:
        return None
    if value == "!":
        return FAILED
    (inner,) = value
    return tuple(inner) if isinstance(inner, list) else inner


_NONE_WAITING = _pack_waiting([])


@dataclass(frozen=True, slots=True)
class ClosedHops:
    """The bytes of a group without its ``latest`` hop (µs; None if there are no tiles).

    Nearly every event belongs to the latest hop. The others are therefore packed once, and again
    only if a late event changes one of them or one leaves its window.
    ``packed`` is for a cell and lacks only the latest partials, which follow it. ``dumped`` is for
    a checkpoint, by member, and lacks only the latest tile.
    """

    latest: int | None
    packed: bytes
    dumped: tuple[bytes, ...]


def pack_closed_hops(group: AggregationGroup, tiles: Tiles) -> ClosedHops:
    """The bytes of a group that do not depend on its latest hop."""
    hops = hops_of(group, tiles)
    earlier = hops[:-1]
    packed = pack_hops(hops, suffixes(group, tiles, earlier))
    dumped = [
        _dump_tiles(algebra, tiles[index], earlier)
        for index, algebra in zip(group.members, group.algebras, strict=True)
    ]
    return ClosedHops(hops[-1] if hops else None, packed, tuple(dumped))


def hops_of(group: AggregationGroup, tiles: Tiles) -> list[int]:
    """The hops in which a group has tiles, in order."""
    return sorted({hop for index in group.members for hop in tiles[index]})


def suffixes(group: AggregationGroup, tiles: Tiles, hops: Sequence[int]) -> list[bytes]:
    """Returns the group's packed partials for each hop, merged with those of all later ``hops``."""
    if not hops:
        return []
    columns = [
        _suffixes(algebra, tiles[index], hops)
        for index, algebra in zip(group.members, group.algebras, strict=True)
    ]
    return [b"".join(row) for row in zip(*columns, strict=True)]


def pack_hops(hops: Sequence[int], parts: Sequence[bytes]) -> bytes:
    """Packs the hops, the offset of each hop's part, and the parts.

    The last part may be added later. Consecutive equal parts are stored once, because a last value
    belongs to many hops.
    """
    count, offsets, unique_parts, end = len(hops), [], [], 0
    for part, following in zip_longest(parts, parts[1:]):
        offsets.append(end)
        if part != following:
            unique_parts.append(part)
            end += len(part)
    offsets += [end] * (count - len(offsets))
    return struct.pack(f"<I{count}q{count}I", count, *hops, *offsets) + b"".join(unique_parts)


def _suffixes(algebra: Algebra, tiles: dict[int, Partial], hops: Sequence[int]) -> list[bytes]:
    merge, write = algebra.merge, algebra.write
    partial, packed, suffixes = algebra.empty(), b"", []
    for hop in reversed(hops):
        tile = tiles.get(hop)
        merged = partial if tile is None else merge(tile, partial)
        if merged is not partial or not packed:
            out = BinaryWriter()
            write(merged, out)
            partial, packed = merged, out.done()
        suffixes.append(packed)
    return suffixes[::-1]


def _dump_tiles(algebra: Algebra, tiles: dict[int, Partial], hops: Sequence[int]) -> bytes:
    out = BinaryWriter()
    for hop in hops:
        if hop in tiles:
            out.whole(hop)
            algebra.write(tiles[hop], out)
    return out.done()
