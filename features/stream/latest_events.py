"""Keeps each entity's latest event in the checkpoint, to answer ``previous()`` in a stream."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any, NamedTuple

import pyarrow as pa

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.compiled import to_plain_list
from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.lists import get_list_decoder
from tondo.features.algebra.view import event_sort_keys, to_micros_array, typed_columns
from tondo.features.batch.order import block_slices
from tondo.features.batch.previous_events import EventChains
from tondo.features.definitions.previous_columns import (
    PreviousColumns,
    chain_lifetime,
    hidden_types,
)
from tondo.features.definitions.views import FeatureView
from tondo.features.online.store import Cell
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.source_follower import Missed
from tondo.features.values.dtypes import is_list, to_arrow
from tondo.features.values.keys import key_bytes

PREVIOUS_SUFFIX = "/previous()"
"""The part of a checkpoint space's name by which erasure recognizes keys from ``nested_key``."""
HiddenValues = list[Any]
"""An event's values for the columns of ``hidden_types``, in that order. Lists are packed."""


class _Link(NamedTuple):
    """An event in a chain. ``arrival`` is [available_at, event time, has a sequence, sequence]."""

    chain: bytes
    arrival: list[Any]
    row: int
    values: Sequence[Any]


class LatestEvents:
    """The latest event of each *chain*: the events of one entity with the same ``by`` values.

    A chain's state is its last arrival, and the values of its event with the latest event time.
    """

    def __init__(self, view: FeatureView, checkpoint: Checkpoint, parent_space: str) -> None:
        self._view, self._checkpoint = view, checkpoint
        self.space = parent_space + PREVIOUS_SUFFIX
        self._columns, self._types = PreviousColumns.from_view(view), hidden_types(view)
        self._time_index = self._columns.values.index(view.source.event_time)
        self._unsaved_states: dict[bytes, Sequence[Any]] = {}

    def save_history(self, events: pa.Table, cut: int) -> None:
        """Saves the initial states of some entities, given all their valid events before a cut."""
        for by in self._columns.groupings:
            rows = EventChains(self._view, events, by).latest_rows()
            if by and (lifetime := chain_lifetime(self._view)) is not None:
                rows = rows[
                    to_micros_array(events[self._view.source.event_time])[rows] >= cut - lifetime
                ]
            for block in block_slices(len(rows)):
                links = self._links(events.take(rows[block]), by)
                cells = [(link.chain, pack_values([link.arrival, link.values])) for link in links]
                self._checkpoint.save(self._checkpoint.offset(), {self.space: cells})

    def advance(self, events: pa.Table) -> list[HiddenValues]:
        """Adds events, in any order, and returns their hidden values.

        Raises Missed unless they all arrived after the earlier events of their chains.
        """
        results = [self.no_values() for _ in range(events.num_rows)]
        width = len(self._columns.values)
        for index, by in enumerate(self._columns.groupings):
            for link, values, wins_tie in self._follow(sorted(self._links(events, by))):
                if values is not None:
                    results[link.row][1 + index * width : 1 + (index + 1) * width] = values
                if not by:
                    results[link.row][0] = wins_tie
        return results

    def no_values(self) -> HiddenValues:
        """Returns the hidden values of an event without a previous event."""
        return [True, *[None] * (len(self._types) - 1)]

    def append_columns(self, events: pa.Table, rows: Sequence[HiddenValues]) -> pa.Table:
        """Adds the hidden columns to events."""
        for index, (name, dtype) in enumerate(self._types.items()):
            values = [row[index] for row in rows]
            if is_list(dtype):
                decode = get_list_decoder(dtype)
                values = [None if value is None else decode(value) for value in values]
            events = events.append_column(name, pa.array(values, to_arrow(dtype)))
        return events

    def changes(self) -> dict[str, Sequence[Cell]]:
        """Returns the unsaved states, by checkpoint space."""
        return {self.space: [(key, pack_values(s)) for key, s in self._unsaved_states.items()]}

    def mark_saved(self) -> None:
        """Marks the states as saved to the checkpoint."""
        self._unsaved_states.clear()

    def _follow(self, links: Sequence[_Link]) -> Iterator[tuple[_Link, Sequence[Any] | None, bool]]:
        """Yields each sorted link with its previous values, and whether it wins its tie."""
        states, time = self._unsaved_states, self._time_index
        keys = [*{link.chain for link in links if link.chain not in states}]
        for key, cell in zip(keys, self._checkpoint.get(self.space, keys), strict=True):
            if cell is not None:
                states[key] = BinaryReader(cell).value()
        for (chain, arrival), group in groupby(links, lambda link: (link.chain, link.arrival)):
            last_arrival, latest = states.get(chain, ([], None))
            if arrival <= last_arrival:
                raise Missed(f"an event from source {self._view.source.name} appeared out of order")
            tied_links = [*group]
            winner = tied_links[0] if len(tied_links) == 1 else max(tied_links, key=_value_order)
            for link in tied_links:
                yield link, latest, link is winner or _value_order(link) == _value_order(winner)
            is_latest = latest is None or winner.values[time] >= latest[time]
            states[chain] = arrival, winner.values if is_latest else latest

    def _links(self, events: pa.Table, by: tuple[str, ...]) -> Iterator[_Link]:
        """Yields the events that belong to a chain, which are those without a null key."""
        source, names = self._view.source, self._columns.values
        sequence = () if source.sequence is None else (source.sequence,)
        columns = typed_columns(events, source, (*names, *by, source.available_at, *sequence))
        grouping = [self._columns.groupings.index(by)] * events.num_rows
        rows = zip(
            encoded_keys(self._view, events),
            zip(grouping, *(to_plain_list(columns[name], "") for name in by), strict=True),
            event_sort_keys(columns, source),
            zip(*(to_plain_list(columns[n], source.view_columns[n]) for n in names), strict=True),
            strict=True,
        )
        for row, (entity, group, (time, available_at, number), values) in enumerate(rows):
            if entity is not None and (suffix := key_bytes(group)) is not None:
                arrival = [available_at, time, number is not None, number]
                yield _Link(nested_key(entity, suffix), arrival, row, values)


def _value_order(link: _Link) -> list[tuple[Any, ...]]:
    """Orders tied events by their values. Null is lowest, and then NaN."""
    return [(0,) if v is None else (1,) if v != v else (2, v) for v in link.values]


def encoded_keys(view: FeatureView, events: pa.Table) -> list[bytes | None]:
    """Returns each event's entity key, or None if a part of it is null."""
    parts = (to_plain_list(column, "") for column in event_keys(view, events))
    return [*map(key_bytes, zip(*parts, strict=True))]


def pack_values(values: Sequence[Any]) -> bytes:
    """Serializes plain values, for ``BinaryReader.value``."""
    writer = BinaryWriter()
    writer.value(values)
    return writer.done()


def nested_key(entity_key: bytes, suffix: bytes) -> bytes:
    """Returns the key of one of an entity's many cells in a space."""
    return len(entity_key).to_bytes(4, "big") + entity_key + suffix


def owning_key(space: str, key: bytes) -> bytes:
    """Returns the key of the entity that a checkpoint cell belongs to."""
    return key[4 : 4 + int.from_bytes(key[:4], "big")] if PREVIOUS_SUFFIX in space else key
