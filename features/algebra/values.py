"""Computes an entity's point-in-time feature values from its packed cells.

This is the general implementation, based on each aggregation's algebra. Requests use the faster
``GroupReader`` unless a cell contains future events.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from tondo.features.algebra.compiled import CompiledAggregation
from tondo.features.algebra.kinds import Algebra, Partial
from tondo.features.algebra.newest_events import NewestEvents
from tondo.features.algebra.state import NEVER, OpenCell, newest_event_time, read_partials
from tondo.features.errors import ValueStateError
from tondo.features.values.windows import window_start


class Value(NamedTuple):
    """A feature value and its state: value, empty, absent, expired or error."""

    value: Any
    state: str


EXPIRED = Value(None, "expired")


def aggregate(
    slots: Sequence[tuple[int, CompiledAggregation]],
    cells: Sequence[OpenCell],
    query_time: int,
    ttl: int | None,
) -> list[Value]:
    """Computes the values of (index, aggregation) pairs as of ``query_time`` (µs).

    ``cells`` are a tail and its heads. Without any, the entity has never been seen, and the state
    is ``absent``. ``ttl`` is in µs.
    """
    if not cells:
        return [Value(slot.algebra.finish(slot.algebra.empty()), "absent") for _, slot in slots]
    return [_compute_value(index, slot, cells, query_time, ttl) for index, slot in slots]


def _compute_value(
    index: int,
    slot: CompiledAggregation,
    cells: Sequence[OpenCell],
    query_time: int,
    ttl: int | None,
) -> Value:
    merged_partial, newest_time = merge_partials(index, slot, cells, query_time)
    if (
        slot.window is None
        and ttl is not None
        and newest_time != NEVER
        and query_time - newest_time > ttl
    ):
        return EXPIRED
    return finish_partial(slot.algebra, merged_partial)


def merge_partials(
    index: int,
    slot: CompiledAggregation,
    cells: Sequence[OpenCell],
    query_time: int,
    count: int | None = None,
) -> tuple[Partial, int]:
    """Returns an aggregation's partial at ``query_time``, and the event time for its TTL (µs).

    ``count`` limits how many members of a windowed group are decoded and cached.
    """
    algebra, merged_partial, newest_time = slot.algebra, slot.algebra.empty(), NEVER
    lookback, ending, hop = slot.spec.lookback, slot.spec.ending, slot.hop or 1
    start = NEVER if lookback is None else window_start(query_time, lookback, hop)
    end = query_time if ending is None else window_start(query_time, ending, hop)
    for cell in cells:
        group_index, member_index = cell.slots.places[index]
        if ending is not None:
            for location in cell.locate_between(group_index, start, end):
                entry = read_partials(cell.slots.groups[group_index], *location)
                merged_partial = algebra.merge(merged_partial, entry[member_index])
        elif lookback is not None:
            if partials := cell.partials_since(group_index, start, count):
                merged_partial = algebra.merge(merged_partial, partials[member_index])
        elif unwindowed_group := cell.unwindowed_partials(group_index):
            merged_partial = algebra.merge(merged_partial, unwindowed_group[0][member_index])
            newest_time = max(newest_time, unwindowed_group[1][member_index])
    for cell in cells:
        for order, values in cell.waiting:
            if start <= order[0] < end and values[index] is not None:
                merged_partial = algebra.add(merged_partial, values[index], order)
                newest_time = newest_event_time(slot, newest_time, values[index], order)
    return merged_partial, newest_time


def finish_partial(algebra: Algebra, partial: Partial) -> Value:
    """Finalizes a partial into a value and its state."""
    try:
        if type(algebra) is NewestEvents:  # a window that has only nulls is empty
            partial = algebra.fold(partial)
            algebra = algebra.inner
        value = algebra.finish(partial)
    except ValueStateError:
        return Value(None, "error")
    if value or (value is not None and partial != algebra.empty()):
        return Value(value, "value")
    return Value(value, "empty")
