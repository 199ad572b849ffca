# compiled with mypyc
"""The format of a cell: one entity's partial aggregates for a view, in the online store.

A cell has a format tag, the number of its blocks, and their offsets. There is a block for each
group of aggregations, and a last one for future events, such as schedules.

The block of an unwindowed group has each member's newest event time, and then their partials. It is
empty without events. The block of a windowed group is a table of hops, each with an *entry*: the
members' partials for that hop merged with all later hops. A read finds the window start by binary
search and decodes a single entry, so nothing has to be subtracted when a hop expires.

Head cells are rewritten frequently as events arrive in the latest hop. That hop is therefore in no
other entry, and is merged at read time, so the earlier hops only need to be packed once.

For a shifted window, time is divided into *segments* as long as the window, so a window is the end
of one segment plus the beginning of the next (the van Herk algorithm). The table lists each hop
twice: with the aggregate of its segment up to that hop (the *prefix*), and from that hop on (the
*suffix*). Segments expire as a whole, so expiry never changes an entry. A head's latest hop is
listed once, at the end.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, final

from librt.strings import read_i64_le, read_u16_le, read_u32_le
from mypy_extensions import i64, mypyc_attr

from tondo.features.algebra.bytes import (
    INLINE_BIAS,
    BinaryReader,
    BinaryWriter,
    damaged_partial_error,
)
from tondo.features.algebra.interface import FAILED, EventOrder
from tondo.features.algebra.storage import Group, Slot, Storage
from tondo.features.errors import DamagedData

if TYPE_CHECKING:
    from collections.abc import Sequence

FORMAT: Final = 1
"""The format tag of a tail cell."""
HEAD_FORMAT: Final = 2
NEVER: Final = -(1 << 63)
_REMATERIALIZE_HINT: Final = "Materialize the view again with --full."
_PREFIX_BYTES: Final = 3
"""The format tag takes one byte, and the number of blocks two."""
FutureEvents = list[tuple[EventOrder, tuple[Any, ...]]]
"""Each event's order, and its input for each aggregation."""


@final
@mypyc_attr(acyclic=True)
class HopTable:
    """The block of a windowed group: the number of hops, their start times, offsets and entries."""

    def __init__(self, data: bytes, start: i64, end: i64) -> None:
        count = i64(read_u32_le(data, start)) if start + 4 <= len(data) else i64(len(data))
        self.count: Final = count
        self._data: Final = data
        self._hops: Final = start + 4
        self._offsets: Final = start + 4 + 8 * count
        self._entries: Final = start + 4 + 12 * count
        self._end: Final = end
        if self._entries > len(data):
            raise damaged_partial_error()

    def hop(self, index: i64) -> i64:
        """Returns the start time (µs) of a hop."""
        return read_i64_le(self._data, self._hops + 8 * index)

    def index_from(self, time: int) -> i64:
        """Returns the index of the first hop that starts at or after a time, or else ``count``."""
        low: i64 = 0
        high = self.count
        while low < high:
            middle = (low + high) >> 1
            if int(self.hop(middle)) < time:
                low = middle + 1
            else:
                high = middle
        return low

    def reader(self, index: i64) -> BinaryReader:
        """Returns a reader of an entry's partials."""
        return BinaryReader(self._data, self._start(index))

    def entry(self, index: i64) -> bytes:
        """Returns an entry's bytes."""
        start = self._start(index)
        for later in range(index + 1, self.count):
            if self._start(later) != start:  # identical entries share their bytes
                return self._data[start : self._start(later)]
        return self._data[start : self._end]

    def suffix_index(self, start: int, segment_end: int) -> i64:
        """Returns the entry of a shifted window for ``[start, segment_end)``, or −1 if empty."""
        index = self.index_from(start) + 1
        return index if index < self.count and int(self.hop(index)) < segment_end else -1

    def prefix_index(self, segment_start: int, end: int) -> i64:
        """Returns the entry of a shifted window for ``[segment_start, end)``, or −1 if empty."""
        index = self.index_from(end) // 2 * 2 - 2
        return index if index >= 0 and int(self.hop(index)) >= segment_start else -1

    def _start(self, index: i64) -> i64:
        return self._entries + i64(read_u32_le(self._data, self._offsets + 4 * index))


@final
@mypyc_attr(acyclic=True)
class OpenCell:
    """Finds the partials in a cell. Raises DamagedData if the cell is corrupt.

    ``waiting`` has its future events, if there are any.
    """

    def __init__(self, storage: Storage, data: bytes) -> None:
        count: i64 = len(storage.groups) + 1
        if len(data) < header_size(count):
            raise DamagedData("a stored cell is truncated", _REMATERIALIZE_HINT)
        if i64(read_u16_le(data, 1)) != count or not FORMAT <= data[0] <= HEAD_FORMAT:
            raise DamagedData(
                "a stored cell belongs to another view or has an unknown format",
                _REMATERIALIZE_HINT,
            )
        self.data: Final = data
        self._count: Final = count
        self.waiting: FutureEvents | None = None
        start = self._block_start(count - 1)
        if start >= len(data) or data[start] != INLINE_BIAS:
            self.waiting = read_future_events(BinaryReader(data, start))

    def block(self, number: i64) -> bytes:
        """Returns a group's block. The last number is that of the future events."""
        return self.data[self._block_start(number) : self._block_start(number + 1)]

    def hops(self, group: Group) -> HopTable:
        """Returns the block of a windowed group."""
        number = group.number
        return HopTable(self.data, self._block_start(number), self._block_start(number + 1))

    def unwindowed(self, group: Group) -> BinaryReader | None:
        """Returns a reader of an unwindowed group's partials, or None if it has no events."""
        start = self._block_start(group.number)
        if start == self._block_start(group.number + 1):
            return None
        return BinaryReader(self.data, start + 8 * len(group.algebras))

    def newest_time(self, slot: Slot) -> int:
        """Returns the newest event time (µs) of an unwindowed aggregation, or NEVER."""
        start = self._block_start(slot.group.number)
        if start == self._block_start(slot.group.number + 1):
            return NEVER
        return BinaryReader(self.data, start + 8 * slot.place).time()

    def locate_since(self, group: Group, start: int, parts: list[BinaryReader]) -> int | None:
        """Adds the entries from ``start`` (µs) on to ``parts``, and returns their oldest hop."""
        table = self.hops(group)
        index = table.index_from(start)
        if index == table.count:
            return None
        parts.append(table.reader(index))
        if self.data[0] == HEAD_FORMAT and index + 1 < table.count:
            parts.append(table.reader(table.count - 1))
        return int(table.hop(index))

    def locate_between(self, group: Group, start: int, end: int, parts: list[BinaryReader]) -> None:
        """Adds the entries of the shifted window ``[start, end)``, in µs, to ``parts``."""
        table, boundary = self.hops(group), (start // group.segment + 1) * group.segment
        if (index := table.suffix_index(start, boundary)) >= 0:
            parts.append(table.reader(index))
        if (index := table.prefix_index(boundary, end)) >= 0:
            parts.append(table.reader(index))
        if table.count % 2 and start <= int(table.hop(table.count - 1)) < end:
            parts.append(table.reader(table.count - 1))

    def _block_start(self, number: i64) -> i64:
        if number == self._count:
            return len(self.data)
        return i64(read_u32_le(self.data, header_size(number)))


@final
@mypyc_attr(acyclic=True)
class CellWriter:
    """Writes a cell to ``out``, one block after the other."""

    def __init__(self, cell_format: int, storage: Storage) -> None:
        self.out: Final = BinaryWriter()
        self._number: i64 = 0
        self.out.written(header_prefix(cell_format, len(storage.groups) + 1))
        for _ in range(len(storage.groups) + 1):
            self.out.word(0)

    def start_block(self) -> None:
        """Records that the next block starts here."""
        self.out.set_word(header_size(self._number), self.out.size())
        self._number += 1


def header_prefix(cell_format: int, block_count: int) -> bytes:
    """Returns the start of a header. An offset of four bytes follows for each block."""
    return (cell_format | block_count << 8).to_bytes(_PREFIX_BYTES, "little")


def header_size(block_count: i64) -> i64:
    """Returns the bytes before a cell's first block."""
    return _PREFIX_BYTES + 4 * block_count


def write_hops(hops: list[int], entries: list[bytes], out: BinaryWriter) -> None:
    """Writes the block of a windowed group. The caller may append the final entry later.

    Consecutive identical entries, which are common for ``last``, are stored only once.
    """
    out.word(len(hops))
    for hop in hops:
        out.time(hop)
    offset: i64 = 0
    for index in range(len(hops)):
        out.word(offset)
        offset += len(entries[index]) if _is_stored(entries, index) else 0
    for index, entry in enumerate(entries):
        if _is_stored(entries, index):
            out.written(entry)


def _is_stored(entries: list[bytes], index: int) -> bool:
    if index + 1 >= len(entries):
        return index < len(entries)
    return entries[index] != entries[index + 1]


def pack_hops(hops: list[int], entries: list[bytes]) -> bytes:
    """Returns what ``write_hops`` writes."""
    out = BinaryWriter()
    write_hops(hops, entries, out)
    return out.done()


def write_future_events(events: FutureEvents, out: BinaryWriter) -> None:
    """Writes the events in a canonical order."""
    out.integer(len(events))
    for order, values in sorted(events, key=_future_sort_key) if len(events) > 1 else events:
        out.value(order)
        out.integer(len(values))
        for value in values:
            out.value("!" if value is FAILED else [value] if value is not None else None)


def _future_sort_key(event: Sequence[Any]) -> tuple[Any, str]:
    return event[0][:2], repr(event)


def read_future_events(data: BinaryReader) -> FutureEvents:
    """Reverses ``write_future_events``."""
    events: FutureEvents = []
    for _ in range(data.count()):
        try:
            event_time, available_at, sequence = data.value()
            values = tuple([_read_input(data) for _ in range(data.count())])
            events.append(((event_time, available_at, sequence), values))
        except TypeError, ValueError:
            raise damaged_partial_error() from None
    return events


def _read_input(data: BinaryReader) -> Any:
    value = data.value()
    if value is None:
        return None
    if value == "!":
        return FAILED
    (inner,) = value
    return tuple(inner) if isinstance(inner, list) else inner
