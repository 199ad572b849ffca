"""Per-entity aggregation state and its packed representation in the online store.

Events are aggregated into *tiles*: one partial per hop, or a single partial for an unwindowed
aggregation. Future events, such as schedules, are buffered until their event time.

A packed cell stores *suffix* aggregates: each hop's partial merged with all later hops. A read
finds the window start by binary search and decodes a single partial, so nothing has to be
subtracted when a hop expires. A group's partials are contiguous, so one search finds them all.

Head cells are rewritten frequently as events arrive in the latest hop. That hop is therefore stored
separately and merged at read time, so the earlier hops only need to be packed once.

Shifted windows also need *prefix* aggregates; see ``segments``.
"""

from __future__ import annotations

import struct
import sys
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import accumulate, pairwise, zip_longest
from typing import Any

from tondo.features.algebra.bytes import (
    BinaryReader,
    BinaryWriter,
    damaged_partial_error,
    encode_time,
)
from tondo.features.algebra.compiled import FAILED, AggregationGroup, CompiledAggregation, Slots
from tondo.features.algebra.encoders import Encoder, encode_integer, get_encoder
from tondo.features.algebra.kinds import Algebra, EventOrder, Partial
from tondo.features.algebra.segments import (
    EncodedSegment,
    encode_segments,
    list_twice,
    window_entries,
)
from tondo.features.algebra.view import EventRow
from tondo.features.errors import DamagedData
from tondo.features.values.windows import floor_to_hop

FORMAT, HEAD_FORMAT = 1, 2
"""Format tags for tail cells and head cells. A head cell stores its latest hop separately."""
NEVER = -(1 << 63)
_REMATERIALIZE_HINT = "Materialize the view again with --full."
_HOP_BYTES, _OFFSET_BYTES = 8, 4
_OFFSET_STRUCT = struct.Struct("<I")
_HOPS_HEADER = struct.Struct("<Iq")
"""The hop count and the first hop's start time."""
_NO_FUTURE_EVENTS = encode_integer(0)
FutureEvents = list[tuple[EventOrder, tuple[Any, ...]]]
Tiles = Sequence[dict[int, Partial]]
"""Partials, indexed by aggregation and then by hop start (µs)."""


class EntityState:
    """One entity's aggregation state for a view. Events can be added in any order.

    ``newest`` is the latest available_at of any added event, in µs.
    """

    __slots__ = (
        "_closed_hops_cache",
        "_latest_cache",
        "_segments",
        "_slots",
        "newest",
        "tiles",
        "waiting",
    )

    def __init__(self, slots: Slots) -> None:
        self._slots = slots
        self.newest = NEVER
        self.tiles: list[dict[int, Partial]] = [{} for _ in slots]
        self.waiting: FutureEvents = []
        self._closed_hops_cache: dict[int, ClosedHops] = {}
        self._latest_cache: list[bytes] | None = None
        self._segments: dict[int, list[EncodedSegment]] | None = None

    def add(self, row: EventRow) -> None:
        """Adds an event, or buffers it if its event time is later than its available_at."""
        event_time, available_time, _ = row.order
        self.newest = max(self.newest, available_time)
        if event_time <= available_time:
            self._aggregate_event(row.order, row.values)
        else:
            self.waiting.append((row.order, row.values))

    def merge(self, slot_index: int, hop: int, tile: Partial) -> None:
        """Merges ``tile`` into a slot's state for the hop that starts at ``hop`` (µs)."""
        tiles, slot = self.tiles[slot_index], self._slots[slot_index]
        self._latest_cache = None
        if self._closed_hops_cache:
            self._invalidate(slot_index, hop)
        existing_tile = tiles.get(hop)
        if existing_tile is None:
            tiles[hop] = tile
        elif slot.hop is None:
            tiles[hop] = (
                slot.algebra.merge(existing_tile[0], tile[0]),
                max(existing_tile[1], tile[1]),
            )
        else:
            tiles[hop] = slot.algebra.merge(existing_tile, tile)

    def settle(self, min_query_time: int) -> None:
        """Aggregates buffered events that are now due, and drops expired tiles.

        ``min_query_time`` (µs) is the lower bound on future query times. Heads pass ``newest + 1``,
        so that a cell's bytes depend only on its entity's events.
        """
        if self.waiting:
            due_events = [event for event in self.waiting if event[0][0] < min_query_time]
            self.waiting = [event for event in self.waiting if event[0][0] >= min_query_time]
            for order, values in due_events:
                self._aggregate_event(order, values)
        for group_index, group in enumerate(self._slots.groups):
            if group.window is None or group.hop is None:
                continue
            start = group.oldest_hop(min_query_time)
            for index in group.members:
                tiles = self.tiles[index]
                if tiles and min(tiles) < start:
                    for hop in [hop for hop in tiles if hop < start]:
                        del tiles[hop]
                    self._closed_hops_cache.pop(group_index, None)
                    self._latest_cache = None  # a very late event's hop expires at once

    def _aggregate_event(self, order: EventOrder, values: tuple[Any, ...]) -> None:
        self._latest_cache = None
        for slot_index, value in enumerate(values):
            if value is not None and self._slots.owners[slot_index] == slot_index:
                slot = self._slots[slot_index]
                self._invalidate(
                    slot_index, 0 if slot.hop is None else floor_to_hop(order[0], slot.hop)
                )
                add_to_tiles(slot, self.tiles[slot_index], value, order)

    def _invalidate(self, slot_index: int, hop: int) -> None:
        """Drops the cached bytes of a group if a hop other than the latest is about to change."""
        if self._closed_hops_cache:
            group_index = self._slots.places[slot_index][0]
            closed_hops = self._closed_hops_cache.get(group_index)
            if closed_hops is not None and closed_hops.latest != hop:
                del self._closed_hops_cache[group_index]

    def pack(self) -> bytes:
        """Packs the state as a tail cell."""
        return self._pack_cell(FORMAT, [_pack_group(g, self.tiles) for g in self._slots.groups])

    def pack_head(self) -> bytes:
        """Packs the state as a head cell, whose format is cheap to rewrite."""
        partials, blocks = self._encode_latest(), []
        for group_index, group in enumerate(self._slots.groups):
            if group.hop is None:
                tiles = [self.tiles[index].get(0) for index in group.members]
                has_tiles = any(tiles)
                parts = [encode_time(t[1] if t else NEVER) for t in tiles] if has_tiles else []
            else:
                closed_hops = self._closed_hops_cache[group_index]
                has_tiles, parts = closed_hops.latest is not None, [closed_hops.packed]
            if has_tiles:
                parts += map(partials.__getitem__, group.members)
            blocks.append(b"".join(parts))
        return self._pack_cell(HEAD_FORMAT, blocks)

    def _pack_cell(self, cell_format: int, blocks: list[bytes]) -> bytes:
        blocks.append(_pack_future_events(self.waiting))
        header = self._slots.header
        block_offsets = accumulate(map(len, blocks[:-1]), initial=header.size)
        return header.pack(cell_format, len(blocks), *block_offsets) + b"".join(blocks)

    def _encode_latest(self) -> list[bytes]:
        """Returns each slot's encoded partial in its group's latest hop, and caches closed hops.

        A flush needs these bytes twice: for the cell and for the checkpoint.
        """
        if self._latest_cache is None:
            slots, encoders = self._slots, self._slots.encoders
            partials = [b""] * len(slots)
            for group_index, group in enumerate(slots.groups):
                hop = 0 if group.hop is None else self._closed_hops(group_index).latest
                if hop is None:
                    continue
                for index in group.members:
                    tile = self.tiles[index].get(hop)
                    if tile is None:
                        partials[index] = encoders[index](slots[index].algebra.empty())
                    else:
                        partials[index] = encoders[index](tile[0] if group.hop is None else tile)
            self._latest_cache = partials
        return self._latest_cache

    def _closed_hops(self, group_index: int) -> ClosedHops:
        closed_hops = self._closed_hops_cache.get(group_index)
        if closed_hops is None:
            group = self._slots.groups[group_index]
            closed_hops = self._closed_hops_cache[group_index] = (
                self._pack_closed_segments(group_index)
                if group.segment
                else pack_closed_hops(group, self.tiles)
            )
        return closed_hops

    def _pack_closed_segments(self, group_index: int) -> ClosedHops:
        """Like ``pack_closed_hops``, but merges tiles only in the segments that have changed."""
        group = self._slots.groups[group_index]
        hops = non_empty_hops(group, self.tiles)
        if len(hops) <= 1:
            return _no_closed_hops(len(group.members), *hops)
        cache = self._segments = self._segments or {}
        segments = encode_segments(group, self.tiles, hops[:-1], cache.get(group_index, ()))
        cache[group_index] = segments
        packed = _pack_segments(list_twice(hops)[:-1], segments)
        dumped = zip(*(segment.dumped for segment in segments), strict=True)
        return ClosedHops(hops[-1], packed, tuple(map(b"".join, dumped)))

    def dump(self) -> bytes:
        """Serializes the full state for a checkpoint."""
        parts = [encode_time(self.newest)]
        for tiles, partial, (group_index, member_index) in zip(
            self.tiles, self._encode_latest(), self._slots.places, strict=True
        ):
            parts.append(encode_integer(len(tiles)))
            closed_hops = self._closed_hops_cache.get(group_index)
            if tiles and closed_hops is not None:
                parts.append(closed_hops.dumped[member_index])
                if closed_hops.latest in tiles:
                    parts += encode_integer(closed_hops.latest), partial
            elif tiles:  # unwindowed
                parts += encode_integer(0), encode_time(tiles[0][1]), partial
        parts.append(_pack_future_events(self.waiting))
        return b"".join(parts)

    @classmethod
    def load(cls, slots: Slots, data: bytes) -> EntityState:
        """Deserializes the output of ``dump``. Raises DamagedData if it is corrupt."""
        state, reader = cls(slots), BinaryReader(data)
        state.newest = reader.time()
        # Related aggregations, such as a sum and a mean, often have the same bytes.
        last_decoded: dict[tuple[Encoder, int | None], tuple[bytes, dict[int, Partial]]] = {}
        for slot, encoder, tiles in zip(slots, slots.encoders, state.tiles, strict=True):
            previous = last_decoded.get((encoder, slot.hop))
            if previous is not None and reader.skip_if_next(previous[0]):
                tiles.update(previous[1])
                continue
            start = reader.offset
            for _ in range(reader.integer()):
                hop = reader.integer()
                tiles[hop] = _read_tile(slot, reader)
            last_decoded[encoder, slot.hop] = data[start : reader.offset], tiles
        state.waiting = _read_future_events(reader)
        return state


def add_to_tiles(
    slot: CompiledAggregation, tiles: dict[int, Partial], value: Any, order: EventOrder
) -> None:
    """Adds a value to the tile for the hop that contains its event time.

    An unwindowed aggregation has a single tile, stored as (partial, latest event time).
    """
    if slot.hop is None:
        partial, newest_time = tiles.get(0) or (slot.algebra.empty(), NEVER)
        tiles[0] = (
            slot.algebra.add(partial, value, order),
            newest_event_time(slot, newest_time, value, order),
        )
        return
    hop = floor_to_hop(order[0], slot.hop)
    partial = tiles.get(hop)
    tiles[hop] = slot.algebra.add(
        slot.algebra.empty() if partial is None else partial, value, order
    )


def newest_event_time(
    slot: CompiledAggregation, newest_time: int, value: Any, order: EventOrder
) -> int:
    """Returns the latest event time (µs) after adding a value. Only ``events(n)`` counts nulls."""
    if isinstance(value, tuple) and slot.spec.event_count is None and value[1] is None:
        return newest_time
    return max(newest_time, order[0])


class OpenCell:
    """A lazily decoded view of a packed cell. Raises DamagedData if the cell is corrupt."""

    __slots__ = ("_block_offsets", "_data", "_decode_cache", "_is_head", "slots", "waiting")

    def __init__(self, slots: Slots, data: bytes) -> None:
        try:
            cell_format, count, *block_offsets = slots.header.unpack_from(data)
        except struct.error:
            raise DamagedData("a stored cell is truncated", _REMATERIALIZE_HINT) from None
        if count != len(block_offsets) or (cell_format != HEAD_FORMAT and cell_format != FORMAT):
            raise DamagedData(
                "a stored cell belongs to another view or has an unknown format",
                _REMATERIALIZE_HINT,
            )
        self.slots = slots
        self._is_head = cell_format == HEAD_FORMAT
        self._data = data
        self._block_offsets = block_offsets
        self._decode_cache: dict[Any, Any] = {}
        future_events_start = block_offsets[-1]
        is_empty = data[future_events_start : future_events_start + 1] == _NO_FUTURE_EVENTS
        self.waiting: FutureEvents = (
            [] if is_empty else _read_future_events(BinaryReader(data, future_events_start))
        )

    def unwindowed_partials(self, number: int) -> tuple[list[Partial], tuple[int, ...]] | None:
        """Returns an unwindowed group's partials and latest event times (µs), or None if empty."""
        if number not in self._decode_cache:
            self._decode_cache[number] = self._read_unwindowed(number)
        decoded_group: tuple[list[Partial], tuple[int, ...]] | None = self._decode_cache[number]
        return decoded_group

    def partials_since(
        self, group_index: int, start: int, count: int | None = None
    ) -> list[Partial] | None:
        """Merges a group's partials for hops at or after ``start`` (µs); None if there are none.

        With ``count``, only the first that many partials are decoded.
        """
        hops, offset_table = self._decode_cache.get(group_index) or self._read_hops(group_index)
        index = bisect_left(hops, start)
        if index == len(hops):
            return None
        key = (group_index, index, count)
        partials: list[Partial] | None = self._decode_cache.get(key)
        if partials is None:
            (offset,) = _OFFSET_STRUCT.unpack_from(self._data, offset_table + _OFFSET_BYTES * index)
            reader = BinaryReader(self._data, offset_table + _OFFSET_BYTES * len(hops) + offset)
            algebras = self.slots.groups[group_index].algebras[:count]
            partials = [algebra.read(reader) for algebra in algebras]
            if self._is_head and index + 1 < len(hops):
                latest_partials = self.partials_since(group_index, hops[-1], count) or ()
                partials = [
                    a.merge(x, y)
                    for a, x, y in zip(algebras, partials, latest_partials, strict=True)
                ]
            self._decode_cache[key] = partials
        return partials

    def locate_between(self, group_index: int, start: int, end: int) -> list[tuple[bytes, int]]:
        """Returns the (buffer, offset) of each entry of the shifted window ``[start, end)``."""
        hops, offset_table = self._decode_cache.get(group_index) or self._read_hops(group_index)
        data, base = self._data, offset_table + _OFFSET_BYTES * len(hops)
        return [
            (data, base + _OFFSET_STRUCT.unpack_from(data, offset_table + _OFFSET_BYTES * index)[0])
            for index in window_entries(hops, self.slots.groups[group_index].segment, start, end)
        ]

    def entries(self, group_index: int) -> list[bytes]:
        """Returns a windowed group's encoded partials for each of its ``hops``."""
        hops, offset_table = self._read_hops(group_index)
        offsets = struct.unpack_from(f"<{len(hops)}I", self._data, offset_table)
        base = offset_table + _OFFSET_BYTES * len(hops)
        data = self._data[base : self._block_offsets[group_index + 1]]
        ends = dict(pairwise([*offsets, len(data)]))  # identical entries share an offset
        return [data[offset : ends[offset]] for offset in offsets]

    def hops(self, group_index: int) -> Sequence[int]:
        """Returns the start times (µs) of a windowed group's hops, in ascending order."""
        return self._read_hops(group_index)[0]

    def block(self, group_index: int) -> bytes:
        """Returns a group's encoded partials. The last index is that of the future events."""
        start, *ends = self._block_offsets[group_index : group_index + 2]
        return self._data[start : ends[0] if ends else None]

    def locate_since(
        self, group_index: int, start: int, buffers: list[bytes], offsets: list[int]
    ) -> None:
        """Appends the location of each partial from ``start`` on to ``buffers`` and ``offsets``."""
        data, block_start = self._data, self._block_offsets[group_index]
        if block_start + _OFFSET_BYTES == self._block_offsets[group_index + 1]:
            return
        count, earliest_hop = _HOPS_HEADER.unpack_from(data, block_start)
        offset_table = block_start + _OFFSET_BYTES + _HOP_BYTES * count
        partials_start = offset_table + _OFFSET_BYTES * count
        index = 0
        if earliest_hop < start:
            index = bisect_left(
                _decode_hops(data[block_start + _OFFSET_BYTES : offset_table]), start
            )
            if index == count:
                return
        buffers.append(data)
        offsets.append(
            partials_start
            + _OFFSET_STRUCT.unpack_from(data, offset_table + _OFFSET_BYTES * index)[0]
        )
        if self._is_head and index + 1 < count:
            buffers.append(data)
            offsets.append(
                partials_start + _OFFSET_STRUCT.unpack_from(data, partials_start - _OFFSET_BYTES)[0]
            )

    def locate_unwindowed(self, group_index: int, buffers: list[bytes], offsets: list[int]) -> None:
        """Appends a non-empty unwindowed group's location to ``buffers`` and ``offsets``.

        The group's data starts with the newest event times.
        """
        start = self._block_offsets[group_index]
        if start != self._block_offsets[group_index + 1]:
            buffers.append(self._data)
            offsets.append(start)

    def _read_unwindowed(self, group_index: int) -> tuple[list[Partial], tuple[int, ...]] | None:
        start = self._block_offsets[group_index]
        if start == self._block_offsets[group_index + 1]:
            return None
        reader, algebras = BinaryReader(self._data, start), self.slots.groups[group_index].algebras
        newest_times = reader.timestamps(len(algebras))
        return [algebra.read(reader) for algebra in algebras], newest_times

    def _read_hops(self, group_index: int) -> tuple[Sequence[int], int]:
        """Returns a group's hop start times (µs) and the location of its offset table."""
        block_start, data = self._block_offsets[group_index], self._data
        count = int.from_bytes(data[block_start : block_start + 4], "little")
        offset_table = block_start + 4 + _HOP_BYTES * count
        if offset_table + _OFFSET_BYTES * count > len(data):
            raise DamagedData("a stored cell is truncated", _REMATERIALIZE_HINT)
        hops = self._decode_cache[group_index] = (
            _decode_hops(data[block_start + 4 : offset_table]),
            offset_table,
        )
        return hops


def _decode_hops(data: bytes) -> Sequence[int]:
    if sys.byteorder == "little":
        return memoryview(data).cast("q")
    return struct.unpack(f"<{len(data) // _HOP_BYTES}q", data)


def _pack_group(group: AggregationGroup, tiles: Sequence[dict[int, Partial]]) -> bytes:
    if group.hop is None:
        return _pack_unwindowed(group, tiles)
    hops = non_empty_hops(group, tiles)
    if group.segment:
        return _pack_segments(list_twice(hops), encode_segments(group, tiles, hops))
    return pack_hops(hops, pack_suffix_aggregates(group, tiles, hops))


def _pack_segments(table: Sequence[int], segments: Sequence[EncodedSegment]) -> bytes:
    return pack_hops(table, [entry for segment in segments for entry in segment.entries])


def read_partials(group: AggregationGroup, data: bytes, offset: int = 0) -> list[Partial]:
    """Decodes one partial for each member of a group."""
    reader = BinaryReader(data, offset)
    return [algebra.read(reader) for algebra in group.algebras]


def _pack_unwindowed(group: AggregationGroup, tiles: Sequence[dict[int, Partial]]) -> bytes:
    out = BinaryWriter()
    member_tiles = [tiles[index].get(0) for index in group.members]
    if any(member_tiles):
        for tile in member_tiles:
            out.time(NEVER if tile is None else tile[1])
        for algebra, tile in zip(group.algebras, member_tiles, strict=True):
            algebra.write(algebra.empty() if tile is None else tile[0], out)
    return out.done()


def _pack_future_events(future_events: FutureEvents) -> bytes:
    if not future_events:
        return _NO_FUTURE_EVENTS
    out = BinaryWriter()
    _write_future_events(future_events, out)
    return out.done()


def _read_tile(slot: CompiledAggregation, reader: BinaryReader) -> Partial:
    if slot.hop is None:
        newest_time = reader.time()
        return slot.algebra.read(reader), newest_time
    return slot.algebra.read(reader)


def _write_future_events(future_events: FutureEvents, out: BinaryWriter) -> None:
    out.integer(len(future_events))
    for order, values in sorted(future_events, key=lambda event: (event[0][:2], repr(event))):
        out.value(list(order))
        out.integer(len(values))
        for value in values:
            out.value("!" if value is FAILED else [value] if value is not None else None)


def _read_future_events(reader: BinaryReader) -> FutureEvents:
    try:
        return [
            (tuple(reader.value()), tuple(_read_value(reader) for _ in range(reader.integer())))
            for _ in range(reader.integer())
        ]
    except TypeError, ValueError:
        raise damaged_partial_error() from None


def _read_value(reader: BinaryReader) -> Any:
    value = reader.value()
    if value is None:
        return None
    if value == "!":
        return FAILED
    (inner_value,) = value
    return tuple(inner_value) if isinstance(inner_value, list) else inner_value


@dataclass(frozen=True, slots=True)
class ClosedHops:
    """A cached encoding of all of a group's hops except the latest.

    Nearly all events fall in the latest hop, so earlier hops are repacked only when one expires or
    receives a late event.

    Attributes:
        latest: The start of the latest hop (µs), or None if there are no tiles.
        packed: The cell encoding, to which the latest partials are appended.
        dumped: Each member's checkpoint encoding, excluding its latest tile.
    """

    latest: int | None
    packed: bytes
    dumped: tuple[bytes, ...]


def pack_closed_hops(group: AggregationGroup, tiles: Tiles) -> ClosedHops:
    """Encodes all of a group's hops except the latest."""
    hops = non_empty_hops(group, tiles)
    if len(hops) <= 1:
        return _no_closed_hops(len(group.members), *hops)
    earlier_hops, suffix_columns, dumped_tiles = hops[:-1], [], []
    previous_encoder, previous_tiles = None, None
    for index, algebra in zip(group.members, group.algebras, strict=True):
        encode = get_encoder(algebra)
        # A mean that follows the sum of the same column has the same bytes.
        if encode is not previous_encoder or tiles[index] != previous_tiles:
            suffixes, dumped = _encode_hops(algebra, encode, tiles[index], earlier_hops)
            previous_encoder, previous_tiles = encode, tiles[index]
        suffix_columns.append(suffixes)
        dumped_tiles.append(dumped)
    packed_hops = pack_hops(hops, [*map(b"".join, zip(*suffix_columns, strict=True))])
    return ClosedHops(hops[-1], packed_hops, tuple(dumped_tiles))


@lru_cache(1_024)
def _no_closed_hops(member_count: int, latest_hop: int | None = None) -> ClosedHops:
    hops = [] if latest_hop is None else [latest_hop]
    return ClosedHops(latest_hop, pack_hops(hops, []), (b"",) * member_count)


def non_empty_hops(group: AggregationGroup, tiles: Tiles) -> list[int]:
    """Returns the sorted start times of a group's non-empty hops."""
    return sorted({hop for index in group.members for hop in tiles[index]})


def pack_suffix_aggregates(
    group: AggregationGroup, tiles: Tiles, hops: Sequence[int]
) -> list[bytes]:
    """Returns packed suffix aggregates: each hop's partials merged with all later hops."""
    if not hops:
        return []
    columns = [
        _pack_suffixes(algebra, tiles[index], hops)
        for index, algebra in zip(group.members, group.algebras, strict=True)
    ]
    return [b"".join(row) for row in zip(*columns, strict=True)]


def pack_hops(hops: Sequence[int], parts: Sequence[bytes]) -> bytes:
    """Packs the hop start times, an offset table and each hop's encoded partials.

    The caller may append the final part later. Consecutive identical parts, which are common for
    ``last``, are stored only once.
    """
    count, offsets, unique_parts, end = len(hops), [], [], 0
    for part, next_part in zip_longest(parts, parts[1:]):
        offsets.append(end)
        if part != next_part:
            unique_parts.append(part)
            end += len(part)
    offsets += [end] * (count - len(offsets))
    return struct.pack(f"<I{count}q{count}I", count, *hops, *offsets) + b"".join(unique_parts)


def _pack_suffixes(algebra: Algebra, tiles: dict[int, Partial], hops: Sequence[int]) -> list[bytes]:
    merge, write = algebra.merge, algebra.write
    partial, packed_partial, suffixes = algebra.empty(), b"", []
    for hop in reversed(hops):
        tile = tiles.get(hop)
        merged_partial = partial if tile is None else merge(tile, partial)
        if merged_partial is not partial or not packed_partial:
            out = BinaryWriter()
            write(merged_partial, out)
            partial, packed_partial = merged_partial, out.done()
        suffixes.append(packed_partial)
    return suffixes[::-1]


def _encode_hops(
    algebra: Algebra, encode: Encoder, tiles: dict[int, Partial], hops: Sequence[int]
) -> tuple[list[bytes], bytes]:
    """Returns the suffix aggregates of these hops for a cell, and their tiles for a checkpoint."""
    suffix, packed_suffix, suffixes, dumped_tiles = None, b"", [], []
    for hop in reversed(hops):
        tile = tiles.get(hop)
        if tile is not None:
            packed_tile = encode(tile)
            dumped_tiles.append(encode_integer(hop) + packed_tile)
            merged = tile if suffix is None else algebra.merge(tile, suffix)
            if merged is not suffix:
                suffix, packed_suffix = merged, packed_tile if merged is tile else encode(merged)
        suffixes.append(packed_suffix or encode(algebra.empty()))
    return suffixes[::-1], b"".join(reversed(dumped_tiles))
