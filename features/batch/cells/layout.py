"""Assembles encoded partials into tail cells, and into the tiles that streams merge."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.cells import FORMAT, NEVER, header_prefix, header_size, pack_hops
from tondo.features.algebra.compiled import AggregationInput, CompiledAggregation, Slots
from tondo.features.algebra.storage import Group
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.cells.encoding import (
    Encoded,
    byte_lengths,
    choose,
    concatenate,
    concatenate_runs,
    encode_fixed,
    encode_integers,
    prefix_sums,
)
from tondo.features.batch.cells.newest import encode_newest_events
from tondo.features.batch.cells.partials import encode_partials
from tondo.features.batch.cells.suffixes import Suffixes
from tondo.features.batch.cells.window_candidates import window_candidates
from tondo.features.batch.order import Ints, Mask, run_starts
from tondo.features.definitions.sources import Source
from tondo.features.language.python_calls import calls_python
from tondo.features.user_code.sharing import shared_calls
from tondo.features.values.windows import floor_to_hop


@dataclass(frozen=True, slots=True)
class SortedEvents:
    """Events sorted by entity and event time (µs).

    Entities are numbered from 0 to ``entity_count − 1``. An entity may have no events.
    """

    columns: Mapping[str, pa.Array]
    times: Ints
    entities: Ints
    entity_count: int

    def since(self, start: int) -> SortedEvents:
        """Returns the events at or after ``start`` (µs)."""
        rows = np.flatnonzero(self.times >= start)
        if len(rows) == len(self.times):
            return self
        return self.take(rows)

    def take(self, rows: Ints) -> SortedEvents:
        """Returns the events at these indexes."""
        columns = {name: column.take(rows) for name, column in self.columns.items()}
        return SortedEvents(columns, self.times[rows], self.entities[rows], self.entity_count)


def earliest_reachable_time(slots: Slots, cut: int) -> int:
    """Returns the earliest event time (µs) that any aggregation reads at or after ``cut``."""
    return min((_group_start(group, cut) for group in slots.storage.groups), default=NEVER)


@shared_calls()
def pack_cells(algebra: ViewAlgebra, events: SortedEvents, cut: int) -> list[bytes]:
    """Returns each entity's cell as of ``cut`` (µs). No event may still be in the future."""
    groups = algebra.slots.storage.groups
    starts = [_group_start(group, cut) for group in groups]
    events_by_start = {start: events.since(start) for start in set(starts)}
    blocks = [
        _pack_group(algebra, group, events_by_start[start])
        for group, start in zip(groups, starts, strict=True)
    ]
    blocks.append(encode_integers(np.zeros(events.entity_count, np.int64)))  # no future events
    header = [header_prefix(FORMAT, len(blocks))]
    offsets = np.full(events.entity_count, header_size(len(blocks)))
    for block in blocks:
        header.append(encode_fixed(offsets, "<u4"))
        offsets += byte_lengths(block)
    return list(concatenate(*header, *blocks).to_numpy(zero_copy_only=False))


def encode_tiles(
    slot: CompiledAggregation, source: Source, events: SortedEvents, start: int = NEVER
) -> Encoded:
    """Returns each entity's tiles from ``start`` (µs) on, as ``EntityState.dump`` writes them."""
    events = events.since(start)
    inputs = slot.take(events.columns, len(events.times))
    rows = np.flatnonzero(_creates_tile(inputs))
    if not len(rows):
        return encode_integers(np.zeros(events.entity_count, np.int64))
    hops = floor_to_hop(events.times[rows], slot.hop) if slot.hop else np.zeros_like(rows)
    hop_starts = run_starts(events.entities[rows], hops)
    ranges = Suffixes(rows[hop_starts], rows[np.append(hop_starts[1:], len(rows)) - 1] + 1)
    encode = encode_newest_events if slot.spec.event_count else encode_partials
    tiles = concatenate(
        encode_integers(hops[hop_starts]),
        b"" if slot.hop else _encode_newest_times(inputs, events.times, ranges),
        encode(slot, source, events.columns, inputs, ranges),
    )
    counts = np.bincount(events.entities[ranges.starts], minlength=events.entity_count)
    return concatenate(encode_integers(counts), concatenate_runs(tiles, counts))


def _group_start(group: Group, cut: int) -> int:
    return max(NEVER, group.oldest_hop(cut)) if group.hop else NEVER


def _pack_group(algebra: ViewAlgebra, group: Group, events: SortedEvents) -> Encoded:
    slots = [algebra.slots[index] for index in group.members]
    spec = slots[0].spec
    if spec.event_count and calls_python(*spec.expressions()):
        events = events.take(
            window_candidates(algebra.view, spec, events.columns, events.times, events.entities)
        )
    member_inputs = [slot.take(events.columns, len(events.times)) for slot in slots]
    rows = np.flatnonzero(np.any([_creates_tile(inputs) for inputs in member_inputs], axis=0))
    if not len(rows):
        empty_block = pack_hops([], []) if group.hop else b""
        return pa.repeat(pa.scalar(empty_block, pa.large_binary()), events.entity_count)
    hops = floor_to_hop(events.times[rows], group.hop) if group.hop else np.zeros_like(rows)
    hop_starts = run_starts(events.entities[rows], hops)
    entities = events.entities[rows[hop_starts]]
    hop_counts = np.bincount(entities, minlength=events.entity_count)
    if group.segment:
        entries = _encode_segments(algebra, group, events.take(rows), hop_starts)
        return _pack_hops(hops[hop_starts].repeat(2), entries, entities.repeat(2), 2 * hop_counts)
    encode = encode_newest_events if slots[0].spec.event_count else encode_partials
    suffixes = Suffixes(rows[hop_starts], np.searchsorted(events.entities, entities, side="right"))
    partials = concatenate(
        *(
            encode(slot, algebra.source, events.columns, inputs, suffixes)
            for slot, inputs in zip(slots, member_inputs, strict=True)
        )
    )
    if group.hop:
        return _pack_hops(hops[hop_starts], partials, entities, hop_counts)
    newest_times = (
        _encode_newest_times(inputs, events.times, suffixes) for inputs in member_inputs
    )
    return concatenate_runs(concatenate(*newest_times, partials), hop_counts)


def _encode_segments(
    algebra: ViewAlgebra, group: Group, events: SortedEvents, hop_starts: Ints
) -> Encoded:
    """Returns each hop's prefix entry and suffix entry, in turn (see ``algebra.cells``)."""
    size = len(events.times)

    def encode(columns: Mapping[str, pa.Array], ranges: Suffixes, is_reversed: bool) -> Encoded:
        partials = (
            encode_partials(
                slot,
                algebra.source,
                columns,
                slot.take(columns, size),
                ranges,
                is_newest_first=is_reversed,
            )
            for slot in (algebra.slots[index] for index in group.members)
        )
        return concatenate(*partials)

    bounds = np.append(run_starts(events.entities, events.times // group.segment), size)
    segments = np.searchsorted(bounds, hop_starts, side="right") - 1
    suffixes = encode(events.columns, Suffixes(hop_starts, bounds[segments + 1]), False)
    # A prefix is a suffix of the reversed events.
    hop_ends = np.append(hop_starts[1:], size)
    ranges = Suffixes(size - hop_ends[::-1], size - bounds[segments][::-1])
    prefixes = encode(events.take(np.arange(size)[::-1]).columns, ranges, True)
    indexes = np.arange(len(hop_starts))
    order = np.column_stack([indexes[::-1], len(indexes) + indexes]).ravel()
    return pa.concat_arrays([prefixes, suffixes]).take(order)


def _pack_hops(hops: Ints, partials: Encoded, entities: Ints, hop_counts: Ints) -> Encoded:
    """The column-wise ``pack_hops``. Consecutive identical partials are stored only once."""
    equals_next = np.asarray(pc.equal(partials[:-1], partials[1:])) & (np.diff(entities) == 0)
    if equals_next.any():
        partials = choose(np.append(equals_next, False), b"", partials)
    positions = prefix_sums(byte_lengths(partials))
    offsets = positions[:-1] - positions[prefix_sums(hop_counts)[entities]]
    sections = (encode_fixed(hops, "<i8"), encode_fixed(offsets, "<u4"), partials)
    return concatenate(
        encode_fixed(hop_counts, "<u4"),
        *(concatenate_runs(section, hop_counts) for section in sections),
    )


def _encode_newest_times(inputs: AggregationInput, times: Ints, suffixes: Suffixes) -> Encoded:
    """Returns the time of each suffix's newest event, as ``Slot.advances_time`` counts them."""
    mask = _has_value(inputs) if inputs.placed is None else inputs.placed
    suffixes = suffixes.filter(mask)
    last_rows = np.where(suffixes.sizes, suffixes.ends, 0)
    return encode_fixed(np.append(NEVER, times[mask])[last_rows], "<i8")


def _creates_tile(inputs: AggregationInput) -> Mask:
    """Marks the events that an aggregation stores. A null value still creates its group."""
    if inputs.placed is not None:
        return inputs.placed
    return _has_value(inputs) if inputs.groups is None else inputs.chosen


def _has_value(inputs: AggregationInput) -> Mask:
    """Marks the chosen events whose value is not null. A failure counts as a value."""
    if inputs.values is None or not inputs.values.null_count:
        return inputs.chosen
    mask: Mask = inputs.chosen & np.asarray(inputs.values.is_valid())
    return mask if inputs.failed is None else mask | inputs.failed
