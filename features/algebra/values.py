"""Computes an entity's point-in-time feature values from its packed cells.

This is the general implementation, based on each aggregation's algebra. Requests use the faster
``GroupReader`` unless a cell contains future events.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from tondo.features.algebra.compiled import CompiledAggregation
from tondo.features.algebra.kinds import Algebra, Partial
from tondo.features.algebra.state import NEVER, OpenCell, newest_event_time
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
    group_index, member_index = cells[0].slots.places[index]
    algebra, merged_partial, newest_time = slot.algebra, slot.algebra.empty(), NEVER
    start = NEVER if slot.window is None else window_start(query_time, slot.window, slot.hop or 1)
    for cell in cells:
        if slot.window is None:
            unwindowed_group = cell.unwindowed_partials(group_index)
            partials = None if unwindowed_group is None else unwindowed_group[0]
            newest_time = (
                newest_time
                if unwindowed_group is None
                else max(newest_time, unwindowed_group[1][member_index])
            )
        else:
            partials = cell.partials_since(group_index, start)
        if partials is not None:
            merged_partial = algebra.merge(merged_partial, partials[member_index])
    for cell in cells:
        for order, values in cell.waiting:
            if start <= order[0] < query_time and values[index] is not None:
                merged_partial = algebra.add(merged_partial, values[index], order)
                newest_time = newest_event_time(newest_time, values[index], order)
    if (
        slot.window is None
        and ttl is not None
        and newest_time != NEVER
        and query_time - newest_time > ttl
    ):
        return EXPIRED
    return finish_partial(algebra, merged_partial)


def finish_partial(algebra: Algebra, partial: Partial) -> Value:
    """Finalizes a partial into a value and its state."""
    try:
        value = algebra.finish(partial)
    except ValueStateError:
        return Value(None, "error")
    if value or (value is not None and partial != algebra.empty()):
        return Value(value, "value")
    return Value(value, "empty")
