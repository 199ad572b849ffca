# compiled with mypyc
"""The algebra of ``over(events(n))``: keeps the newest events, and aggregates them when read.

A partial has the order and the encoding of ``last(k=n)``.
"""

from __future__ import annotations

import math
from typing import Any, Final, final

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.folding import fold_events
from tondo.features.algebra.interface import (
    FAILED,
    Algebra,
    EventOrder,
    ValueAndState,
    value_sort_key,
)
from tondo.features.algebra.kinds import Items, merge_entries, write_entry
from tondo.features.algebra.ranking import Quantile
from tondo.features.errors import ValueStateError

NULL_EVENT: Final[Items] = ()
"""The input of an event that takes a place in the window, but has nothing to aggregate."""


@final
class NewestEvents(Algebra):
    """Applies ``inner`` to the ``count`` newest events. Partials are entries, newest first.

    An entry has an event's time, available time, sequence and input. Unlike in other algebras, the
    input can be None or FAILED, as well as a value or a (group, value) pair.
    """

    def __init__(self, inner: Algebra, count: int) -> None:
        self.inner, self.count = inner, count

    def empty(self) -> Items:
        return ()

    def add(self, partial: Items, value: Any, order: EventOrder) -> Items:
        if isinstance(value, tuple) and (len(value) == 0 or value[0] is None):
            value = None
        return self.merge(partial, ((order[0], order[1], order[2], value),))

    def merge(self, a: Items, b: Items) -> Items:
        return merge_entries(a, b, self.count, True, _entry_sort_key)

    def finish(self, partial: Items) -> Any:
        value, state = self.result(partial)
        if state == "error":
            raise ValueStateError("a value could not be computed")
        return value

    def result(self, partial: Items) -> ValueAndState:
        """A window that has only nulls is empty."""
        inner, entries, values = self.inner, list[Any](), list[Any]()
        for index in range(min(self.count, len(partial))):  # it may be shared with a longer window
            entry: Items = partial[index]
            if entry[3] is FAILED:
                return None, "error"
            if entry[3] is not None:
                entries.append(entry)
                values.append(entry[3])
        if isinstance(inner, Quantile) and values and math.isfinite(sum(values)):
            return inner.of_numbers(values), "value"
        return inner.result(fold_events(inner, entries, values))

    def write(self, partial: Items, out: BinaryWriter) -> None:
        out.integer(len(partial))
        for entry in partial:
            write_entry(entry, [] if entry[3] is FAILED else entry[3], out)

    def read(self, data: BinaryReader) -> Items:
        return tuple([_read_entry(data) for _ in range(data.count())])


def _read_entry(data: BinaryReader) -> tuple[int, int, Any, Any]:
    event_time, available_at, sequence, value = data.time(), data.time(), data.value(), data.value()
    if isinstance(value, list):
        return event_time, available_at, sequence, tuple(value) if value else FAILED
    return event_time, available_at, sequence, value


def _entry_sort_key(entry: Items) -> Items:
    """Orders like ``last``, and then by group. Null is the lowest value, and FAILED the highest."""
    event_time, available_at, sequence, value = entry
    group = None
    if isinstance(value, tuple):
        group, value = value
    rank = 0 if value is None else 2 if value is FAILED else 1
    value_key = rank, value_sort_key(value if rank == 1 else 0)
    has_sequence, has_group = sequence is not None, group is not None
    return event_time, available_at, has_sequence, sequence, value_key, has_group, group
