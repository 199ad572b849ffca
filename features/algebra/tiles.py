# compiled with mypyc
"""An entity's *tiles* for one group of aggregations, and their encoding in cells and checkpoints.

A tile is the partial of one hop. An unwindowed aggregation has a single tile, at hop 0, which is
a (partial, newest event time) pair. All times are in µs.
"""

from __future__ import annotations

from typing import Any, Final, final

from mypy_extensions import i64, mypyc_attr

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.cells import NEVER, pack_hops, write_hops
from tondo.features.algebra.interface import Algebra, EventOrder, Partial
from tondo.features.algebra.storage import Group, Slot, round_down


@final
@mypyc_attr(acyclic=True)
class Hop:
    """The tile of each of a group's members in the hop that begins at ``start``, or None."""

    def __init__(self, start: int, size: int) -> None:
        self.start: Final = start
        self.tiles: Final[list[Any]] = [None] * size


@final
@mypyc_attr(acyclic=True)
class _Run:
    """Consecutive hops: their ``entries`` for a cell, and each member's tiles for a checkpoint."""

    def __init__(self, group: Group, hops: list[Hop]) -> None:
        out = BinaryWriter()
        self.entries = _running_merges(group.algebras, hops, True, out)
        if group.segment:
            prefixes, suffixes = _running_merges(group.algebras, hops, False, out), self.entries
            self.entries = [part[i] for i in range(len(hops)) for part in (prefixes, suffixes)]
        self.dumped: Final[list[bytes]] = []
        self.counts: Final[list[int]] = []
        for place, algebra in enumerate(group.algebras):
            count = 0
            for hop in hops:
                if hop.tiles[place] is not None:
                    count += 1
                    out.integer(hop.start)
                    algebra.write(hop.tiles[place], out)
            self.dumped.append(out.done())
            self.counts.append(count)


@final
@mypyc_attr(acyclic=True)
class GroupTiles:
    """A group's non-empty ``hops``, in ascending order.

    Nearly all events fall in the latest hop. The bytes of the others are therefore kept until one
    of them expires or receives a late event, and for a shifted window, by segment.
    """

    def __init__(self, group: Group) -> None:
        self._group: Final = group
        self.hops: list[Hop] = []
        self._latest: list[bytes] | None = None
        self._closed: list[_Run] | None = None
        self._segments: dict[int, _Run] | None = None
        self._table: bytes | None = None

    def tiles_at(self, start: int) -> list[Any]:
        """Returns the members' tiles in a hop, for the caller to change."""
        hops, index = self.hops, self._index_from(start)
        self._latest = None
        if index == len(hops):
            if index:
                self._forget(hops[-1].start)
            hops.append(Hop(start, len(self._group.members)))
        elif hops[index].start != start:
            self._forget(start)
            hops.insert(index, Hop(start, len(self._group.members)))
        elif index + 1 < len(hops):
            self._forget(start)
        return hops[index].tiles

    def expire(self, query_time: int) -> None:
        """Drops the hops that no window reaches from a query time on."""
        if self._group.hop and (count := self._index_from(self._group.oldest_hop(query_time))):
            for hop in self.hops[:count]:
                self._forget(hop.start)
            self.hops, self._latest = self.hops[count:], None

    def write_tail(self, out: BinaryWriter) -> None:
        """Writes the group's block of a tail cell."""
        if self._group.hop:
            write_hops(self._starts(), _entries(self._encode_runs(len(self.hops), None)), out)
        else:
            self.write_head(out)

    def write_head(self, out: BinaryWriter) -> None:
        """Writes the group's block of a head cell."""
        if len(self.hops) > 1:
            out.written(self._closed_table())
        elif self._group.hop:
            write_hops([hop.start for hop in self.hops], [], out)
        elif self.hops:
            for tile in self.hops[0].tiles:
                out.time(NEVER if tile is None else tile[1])
        for partial in self._encode_latest():
            out.written(partial)

    def dump(self, place: i64, out: BinaryWriter) -> None:
        """Writes a member's tiles for a checkpoint."""
        tile = self.hops[-1].tiles[place] if self.hops else None
        count = 0 if tile is None else 1
        if len(self.hops) < 2:
            out.integer(count)
        else:
            runs = self._closed_runs()
            out.integer(count + sum(run.counts[place] for run in runs))
            for run in runs:
                out.written(run.dumped[place])
        if tile is not None:
            out.integer(self.hops[-1].start)
            if not self._group.hop:
                out.time(tile[1])
            out.written(self._encode_latest()[place])

    def merge(self, place: i64, data: BinaryReader) -> None:
        """Merges what ``dump`` has written into a member's tiles."""
        algebra = self._group.algebras[place]
        for _ in range(data.count()):
            tiles = self.tiles_at(data.integer())
            old = tiles[place]
            if self._group.hop:
                partial = algebra.read(data)
                tiles[place] = partial if old is None else algebra.merge(old, partial)
            else:
                time, partial = int(data.time()), algebra.read(data)
                if old is not None:
                    time, partial = max(time, int(old[1])), algebra.merge(old[0], partial)
                tiles[place] = partial, time

    def _index_from(self, time: int) -> int:
        """Returns the index of the first hop that starts at or after a time."""
        low, high = 0, len(self.hops)
        if high and self.hops[high - 1].start <= time:  # nearly all events are that new
            return high - 1 if self.hops[high - 1].start == time else high
        while low < high:
            middle = (low + high) >> 1
            if self.hops[middle].start < time:
                low = middle + 1
            else:
                high = middle
        return low

    def _forget(self, start: int) -> None:
        """Drops the bytes that include a hop other than the latest."""
        self._closed = self._table = None
        if self._segments is not None:
            self._segments.pop(start // self._group.segment, None)

    def _starts(self) -> list[int]:
        """Returns the hop of each entry."""
        copies = 2 if self._group.segment else 1
        return [hop.start for hop in self.hops for _ in range(copies)]

    def _encode_latest(self) -> list[bytes]:
        if self._latest is None:
            latest, out = list[bytes](), BinaryWriter()
            for place, tile in enumerate(self.hops[-1].tiles if self.hops else []):
                algebra = self._group.algebras[place]
                partial = algebra.empty() if tile is None else tile if self._group.hop else tile[0]
                algebra.write(partial, out)
                latest.append(out.done())
            self._latest = latest
        return self._latest

    def _closed_table(self) -> bytes:
        """Returns a head's block up to the entry of the latest hop."""
        if self._table is None:
            starts = self._starts()[:-1] if self._group.segment else self._starts()
            self._table = pack_hops(starts, _entries(self._closed_runs()))
        return self._table

    def _closed_runs(self) -> list[_Run]:
        if self._closed is None:
            if self._segments is None and self._group.segment:
                self._segments = {}
            self._closed = self._encode_runs(len(self.hops) - 1, self._segments)
        return self._closed

    def _encode_runs(self, count: int, known: dict[int, _Run] | None) -> list[_Run]:
        """Encodes the first hops as one run, or else each segment that is not ``known``."""
        size, runs, start = self._group.segment, list[_Run](), 0
        while start < count:
            segment = self.hops[start].start // size if size else 0
            end = min(count, self._index_from((segment + 1) * size)) if size else count
            run = None if known is None else known.get(segment)
            runs.append(_Run(self._group, self.hops[start:end]) if run is None else run)
            if known is not None:
                known[segment] = runs[-1]
            start = end
        return runs


def hop_of(slot: Slot, event_time: int) -> int:
    """Returns the start of the hop whose tile has an event."""
    size = slot.group.hop
    return round_down(event_time, size) if size else 0


def add_to_tile(slot: Slot, tile: Any, value: Any, order: EventOrder) -> Any:
    """Returns a tile that also includes a value. An empty tile is None."""
    algebra = slot.algebra
    if slot.group.hop:
        return algebra.add(algebra.empty() if tile is None else tile, value, order)
    partial, time = (algebra.empty(), NEVER) if tile is None else tile
    time = max(time, order[0]) if slot.advances_time(value) else time
    return algebra.add(partial, value, order), time


def _running_merges(
    algebras: list[Algebra], hops: list[Hop], is_suffix: bool, out: BinaryWriter
) -> list[bytes]:
    """Returns an entry for each hop: its tiles merged with all later, or else all earlier, ones."""
    merged: list[Partial] = [None] * len(algebras)
    entries, entry = [b""] * len(hops), b""
    for step in range(len(hops)):
        index, is_changed = len(hops) - 1 - step if is_suffix else step, step == 0
        for place, algebra in enumerate(algebras):
            tile, before = hops[index].tiles[place], merged[place]
            if tile is not None:
                merged[place] = tile if before is None else algebra.merge(tile, before)
                is_changed = is_changed or merged[place] is not before
        if is_changed:
            for place, algebra in enumerate(algebras):
                algebra.write(algebra.empty() if merged[place] is None else merged[place], out)
            entry = out.done()
        entries[index] = entry
    return entries


def _entries(runs: list[_Run]) -> list[bytes]:
    return runs[0].entries if len(runs) == 1 else [entry for run in runs for entry in run.entries]
