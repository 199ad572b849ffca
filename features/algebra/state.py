# compiled with mypyc
"""One entity's aggregation state, from which its cell and its checkpoint are written.

Events are aggregated into *tiles*: one partial per hop, or a single partial for an unwindowed
aggregation. Future events, such as schedules, are buffered until their event time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, final

from mypy_extensions import i64, mypyc_attr

from tondo.features.algebra.base import Algebra, EventOrder, Partial
from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.cells import (
    FORMAT,
    HEAD_FORMAT,
    NEVER,
    CellWriter,
    FutureEvents,
    pack_hops,
    read_future_events,
    write_future_events,
    write_hops,
)
from tondo.features.algebra.storage import Group, Slot, Storage

if TYPE_CHECKING:
    from tondo.features.algebra.compiled import Slots
    from tondo.features.algebra.view import EventRow

Tiles = dict[int, Partial]
"""An aggregation's partials by hop start (µs). Without a window: {0: (partial, newest time)}."""
TileUpdate = tuple[int, int, Partial]
"""An entity's index in a block of events, a hop (µs), and the block's tile for that hop."""


@final
class EntityState:
    """One entity's aggregation state for a view. Events can be added in any order.

    ``newest`` is the latest available_at of any added event, in µs.
    """

    def __init__(self, slots: Slots) -> None:
        storage: Storage = slots.storage
        self._storage: Final = storage
        self.newest = NEVER
        self.tiles: Final[list[Tiles]] = [{} for _ in storage.slots]
        self.waiting: FutureEvents = []
        self._closed: list[_ClosedHops | None] = [None for _ in storage.groups]
        self._latest: list[bytes] | None = None
        self._segments: dict[int, list[_EncodedRun]] | None = None

    def add(self, row: EventRow) -> None:
        """Adds an event, or buffers it if its event time is later than its available_at."""
        order: EventOrder = row.order
        self.newest = max(self.newest, order[1])
        if order[0] <= order[1]:
            self._aggregate_event(order, row.values)
        else:
            self.waiting.append((order, row.values))

    def merge(self, slot_index: i64, hop: int, tile: Partial) -> None:
        """Merges ``tile`` into a slot's state for the hop that starts at ``hop`` (µs)."""
        tiles, slot = self.tiles[slot_index], self._storage.slots[slot_index]
        self._invalidate(slot.group, hop)
        existing = tiles.get(hop)
        if existing is None:
            tiles[hop] = tile
        elif slot.group.hop:
            tiles[hop] = slot.algebra.merge(existing, tile)
        else:
            tiles[hop] = slot.algebra.merge(existing[0], tile[0]), max(existing[1], tile[1])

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
        for group in self._storage.groups:
            if group.hop:
                start = group.oldest_hop(min_query_time)
                for index in group.members:
                    self._drop_before(group, self.tiles[index], start)

    def _drop_before(self, group: Group, tiles: Tiles, start: int) -> None:
        if any(hop < start for hop in tiles):
            for hop in [hop for hop in tiles if hop < start]:
                del tiles[hop]
            self._closed[group.number] = self._latest = None

    def _aggregate_event(self, order: EventOrder, values: tuple[Any, ...]) -> None:
        for slot in self._storage.slots:
            if slot.is_owner and values[slot.index] is not None:
                hop = add_to_tiles(slot, self.tiles[slot.index], values[slot.index], order)
                self._invalidate(slot.group, hop)

    def _invalidate(self, group: Group, hop: int) -> None:
        """Drops the cached bytes that a change of a hop affects."""
        self._latest = None
        closed = self._closed[group.number]
        if closed is not None and (not closed.has_tiles or closed.latest != hop):
            self._closed[group.number] = None

    def pack(self) -> bytes:
        """Packs the state as a tail cell."""
        cell = CellWriter(FORMAT, self._storage)
        for group in self._storage.groups:
            cell.start_block()
            if group.hop:
                hops = self._hops(group)
                runs = self._encode_runs(group, hops, [])
                write_hops(_table(group, hops), _entries(runs), cell.out)
            elif self._write_newest_times(group, cell.out):
                for index in group.members:
                    self._write_tile(self._storage.slots[index], 0, cell.out)
        return self._finish_cell(cell)

    def pack_head(self) -> bytes:
        """Packs the state as a head cell, whose format is cheap to rewrite."""
        cell, latest = CellWriter(HEAD_FORMAT, self._storage), self._encode_latest()
        for group in self._storage.groups:
            cell.start_block()
            if group.hop:
                closed = self._closed_hops(group)
                cell.out.written(closed.packed)
                has_tiles = closed.has_tiles
            else:
                has_tiles = self._write_newest_times(group, cell.out)
            if has_tiles:
                for index in group.members:
                    cell.out.written(latest[index])
        return self._finish_cell(cell)

    def dump(self) -> bytes:
        """Serializes the full state for a checkpoint."""
        out, latest = BinaryWriter(), self._encode_latest()
        out.time(self.newest)
        for slot in self._storage.slots:
            tiles = self.tiles[slot.index]
            out.integer(len(tiles))
            if len(tiles) == 0:
                continue
            if slot.group.hop:
                closed = self._closed_hops(slot.group)
                for run in closed.runs:
                    out.written(run.dumped[slot.place])
                if closed.latest not in tiles:
                    continue
                out.integer(closed.latest)
            else:
                out.integer(0)
                out.time(tiles[0][1])
            out.written(latest[slot.index])
        write_future_events(self.waiting, out)
        return out.done()

    @staticmethod
    def load(slots: Slots, data: bytes) -> EntityState:
        """Deserializes the output of ``dump``. Raises DamagedData if it is corrupt."""
        state, reader = EntityState(slots), BinaryReader(data)
        state.newest = reader.time()
        for slot in state._storage.slots:
            tiles = state.tiles[slot.index]
            for _ in range(reader.count()):
                hop = reader.integer()
                if slot.group.hop:
                    tiles[hop] = slot.algebra.read(reader)
                else:
                    newest_time = reader.time()
                    tiles[hop] = slot.algebra.read(reader), newest_time
        state.waiting = read_future_events(reader)
        return state

    def _finish_cell(self, cell: CellWriter) -> bytes:
        cell.start_block()
        write_future_events(self.waiting, cell.out)
        return cell.out.done()

    def _write_newest_times(self, group: Group, out: BinaryWriter) -> bool:
        """Starts an unwindowed group's block, and returns whether it has any events."""
        if not any(len(self.tiles[index]) > 0 for index in group.members):
            return False
        for index in group.members:
            tile = self.tiles[index].get(0)
            out.time(NEVER if tile is None else tile[1])
        return True

    def _write_tile(self, slot: Slot, hop: int, out: BinaryWriter) -> None:
        algebra, tile = slot.algebra, self.tiles[slot.index].get(hop)
        algebra.write(algebra.empty() if tile is None else tile if slot.group.hop else tile[0], out)

    def _encode_latest(self) -> list[bytes]:
        """Returns each slot's partial in its group's latest hop, for the cell and the dump."""
        if self._latest is None:
            latest, out = list[bytes](), BinaryWriter()
            for slot in self._storage.slots:
                if slot.is_owner:
                    hop = self._closed_hops(slot.group).latest if slot.group.hop else 0
                    self._write_tile(slot, hop, out)
                latest.append(out.done())
            self._latest = latest
        return self._latest

    def _closed_hops(self, group: Group) -> _ClosedHops:
        closed = self._closed[group.number]
        if closed is None:
            hops, runs = self._hops(group), list[_EncodedRun]()
            if len(hops) > 1 and group.segment:
                cache = self._segments = self._segments or {}
                runs = self._encode_runs(group, hops[:-1], cache.get(group.number, runs))
                cache[group.number] = runs
            elif len(hops) > 1:
                runs = self._encode_runs(group, hops[:-1], runs)
            table = _table(group, hops)[:-1] if group.segment else hops
            closed = _ClosedHops(hops, runs, pack_hops(table, _entries(runs)))
            self._closed[group.number] = closed
        return closed

    def _hops(self, group: Group) -> list[int]:
        """Returns the sorted start times of a group's non-empty hops."""
        first = self.tiles[group.members[0]]
        hops = [hop for hop in first]  # noqa: C416  # compiled, this is faster than list()
        for index in group.members:
            if index != group.members[0]:
                for hop in self.tiles[index]:
                    if hop not in first:
                        hops.append(hop)
        return hops if len(hops) < 2 else sorted(set(hops))

    def _encode_runs(
        self, group: Group, hops: list[int], previous: list[_EncodedRun]
    ) -> list[_EncodedRun]:
        """Encodes each segment, or else all hops as one run. Unchanged runs are reused."""
        reusable, runs = {run.hops[0]: run for run in previous}, list[_EncodedRun]()
        start = 0
        for end in range(1, len(hops) + 1):
            if end == len(hops) or (
                group.segment and hops[end] // group.segment != hops[start] // group.segment
            ):
                part = hops[start:end]
                tiles = [[self.tiles[index].get(hop) for hop in part] for index in group.members]
                run = reusable.get(part[0])
                if run is None or run.hops != part or run.tiles != tiles:
                    run = _EncodedRun(group, part, tiles)
                runs.append(run)
                start = end
        return runs


@final
class _EncodedRun:
    """Consecutive hops, with their ``entries`` for a cell and each member's bytes for a dump."""

    def __init__(self, group: Group, hops: list[int], tiles: list[list[Partial]]) -> None:
        self.hops: Final = hops
        self.tiles: Final = tiles
        self.entries: Final[list[bytes]] = []
        self.dumped: Final[list[bytes]] = []
        suffixes = _running_merges(group.algebras, tiles, is_reversed=True)
        prefixes = _running_merges(group.algebras, tiles, False) if group.segment else suffixes
        for index in range(len(hops)):
            if group.segment:
                self.entries.append(prefixes[index])
            self.entries.append(suffixes[len(hops) - 1 - index])
        out = BinaryWriter()
        for algebra, column in zip(group.algebras, tiles):  # noqa: B905
            for hop, tile in zip(hops, column):  # noqa: B905
                if tile is not None:
                    out.integer(hop)
                    algebra.write(tile, out)
            self.dumped.append(out.done())


@final
class _ClosedHops:
    """A group's encoded hops, except the ``latest``, whose partials follow ``packed``.

    Nearly all events fall in the latest hop, so earlier hops are repacked only when one expires or
    receives a late event.
    """

    def __init__(self, hops: list[int], runs: list[_EncodedRun], packed: bytes) -> None:
        self.has_tiles: Final = len(hops) > 0
        self.latest: Final = hops[-1] if len(hops) else 0
        self.runs: Final = runs
        self.packed: Final = packed


@final
@mypyc_attr(acyclic=True)
class TileFeed:
    """Hands out a block's updates, which are sorted by entity, one entity after the other."""

    def __init__(self, by_slot: list[list[TileUpdate]], newest: list[int]) -> None:
        self._by_slot: Final = by_slot
        self._newest: Final = newest
        self._cursors: Final = [0] * len(by_slot)
        self._entity = 0

    def merge_next(self, state: EntityState) -> None:
        """Merges the updates of the next entity into its state."""
        entity = self._entity
        state.newest = max(state.newest, self._newest[entity])
        for index, updates in enumerate(self._by_slot):
            cursor = self._cursors[index]
            while cursor < len(updates):
                owner, hop, tile = updates[cursor]
                if owner != entity:
                    assert owner > entity, "updates are sorted by entity"
                    break
                state.merge(index, hop, tile)
                cursor += 1
            self._cursors[index] = cursor
        self._entity = entity + 1


def add_to_tiles(slot: Slot, tiles: Tiles, value: Any, order: EventOrder) -> int:
    """Adds a value to the tile that contains its event time, and returns that tile's hop."""
    algebra, size = slot.algebra, slot.group.hop
    hop = order[0] // size * size if size else 0
    tile = tiles.get(hop)
    if size:
        tiles[hop] = algebra.add(algebra.empty() if tile is None else tile, value, order)
    else:
        partial, time = (algebra.empty(), NEVER) if tile is None else tile
        time = max(time, order[0]) if slot.advances_time(value) else time
        tiles[hop] = algebra.add(partial, value, order), time
    return hop


def _running_merges(
    algebras: list[Algebra], tiles: list[list[Partial]], is_reversed: bool
) -> list[bytes]:
    """Returns an entry for each hop: its tiles merged with those of all that came before."""
    merged: list[Partial] = [None for _ in algebras]
    entries, out, count = list[bytes](), BinaryWriter(), len(tiles[0])
    for step in range(count):
        is_changed = step == 0
        for place, algebra in enumerate(algebras):
            tile, before = tiles[place][count - 1 - step if is_reversed else step], merged[place]
            if tile is not None:
                merged[place] = tile if before is None else algebra.merge(tile, before)
                is_changed = is_changed or merged[place] is not before
        if is_changed:
            for place, algebra in enumerate(algebras):
                algebra.write(algebra.empty() if merged[place] is None else merged[place], out)
        entries.append(out.done() if is_changed else entries[-1])
    return entries


def _table(group: Group, hops: list[int]) -> list[int]:
    """Returns the hop of each entry."""
    return [hop for hop in hops for _ in range(2)] if group.segment else hops


def _entries(runs: list[_EncodedRun]) -> list[bytes]:
    return [entry for run in runs for entry in run.entries]
