"""The algebra of ``over(events(n))``: keeps the newest events, and aggregates them when read.

A partial has the order and the encoding of ``last(k=n)``, so the C extension can merge it.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections.abc import Iterable
from functools import lru_cache
from operator import itemgetter
from typing import Any

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.folding import fold_events
from tondo.features.algebra.kinds import Algebra, EventOrder, Partial, value_sort_key
from tondo.features.errors import ValueStateError

FAILED = object()
"""Marks a value that could not be computed."""
NULL_EVENT = ()
"""The input of an event that takes a place in the window, but has nothing to aggregate."""
Entry = tuple[int, int, Any, Any]
"""An event's time, available time, sequence and input: None, FAILED, a value or (group, value)."""
_PLAIN_ENTRY = struct.Struct("<qq2xd")
"""The most common entry, which has a float and no sequence."""


class NewestEvents(Algebra):
    """Applies ``inner`` to the ``count`` newest events. Partials are entries, newest first.

    Unlike other algebras, it also accepts None and FAILED as values.
    """

    def __init__(self, inner: Algebra, count: int) -> None:
        self.inner, self.count = inner, count

    def empty(self) -> tuple[Entry, ...]:
        return ()

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        if isinstance(value, tuple) and (value == NULL_EVENT or value[0] is None):
            value = None
        return self.merge(partial, ((*order, value),))

    def merge(self, a: Partial, b: Partial) -> Partial:
        if not a or not b or b[-1][0] > a[0][0]:
            return (b + a)[: self.count]
        if len(b) == 1:
            key = _entry_sort_key(b[0])
            index = bisect_left(a, True, key=lambda entry: _entry_sort_key(entry) < key)
            return (a[:index] + b + a[index:])[: self.count]
        entries = sorted(a + b, key=itemgetter(0), reverse=True)
        if len({entry[0] for entry in entries}) < len(entries):
            entries.sort(key=_entry_sort_key, reverse=True)
        return tuple(entries[: self.count])

    def finish(self, partial: Partial) -> Any:
        return self.inner.finish(self.fold(partial))

    def fold(self, partial: Partial) -> Partial:
        """Returns the partial of ``inner``. Raises ValueStateError if an event has failed."""
        entries = partial[: self.count]  # it may be shared with a longer window
        values = [entry[3] for entry in entries if entry[3] is not None]
        if FAILED in values:
            raise ValueStateError(f"{values.count(FAILED)} values could not be computed")
        if len(values) < len(entries):
            entries = [entry for entry in entries if entry[3] is not None]
        return fold_events(self.inner, entries, values)

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        out.integer(len(partial))
        for event_time, available_at, sequence, value in partial:
            out.times(event_time, available_at)
            out.value(sequence)
            out.value([] if value is FAILED else value)

    def read(self, data: BinaryReader) -> Partial:
        count = data.integer()
        if (block := _peek_plain_entries(data, count)) is not None:
            data.skip_if_next(block)
            fields = _PLAIN_ENTRY.iter_unpack(block)
            return tuple([(time, known, None, value) for time, known, value in fields])
        return tuple([_read_entry(data) for _ in range(count)])


def read_floats(partials: Iterable[BinaryReader]) -> list[float] | None:
    """Returns the values of encoded partials, newest first, without decoding their entries.

    Returns None unless all entries are plain, and each partial is newer than the one before.
    """
    values: list[float] = []
    newest_time = None
    for data in partials:
        count = data.integer()
        if not (block := _peek_plain_entries(data, count)):
            return None
        if values and _PLAIN_ENTRY.unpack_from(block, -_PLAIN_ENTRY.size)[0] <= newest_time:
            return None
        newest_time = _PLAIN_ENTRY.unpack_from(block)[0]
        values[:0] = _values_struct(count).unpack(block)
    return values


@lru_cache(256)
def _values_struct(count: int) -> struct.Struct:
    return struct.Struct("<" + "18xd" * count)


def _peek_plain_entries(data: BinaryReader, count: int) -> bytes | None:
    size = _PLAIN_ENTRY.size
    block = data.peek(count * size)
    has_plain_tags = block[16::size].count(b"n") == block[17::size].count(b"f") == count
    return block if has_plain_tags and len(block) == count * size else None


def _read_entry(data: BinaryReader) -> Entry:
    entry = data.event_entry()
    return (*entry[:3], tuple(entry[3]) or FAILED) if type(entry[3]) is list else entry


def _entry_sort_key(entry: Entry) -> tuple[Any, ...]:
    """Orders like ``last``, and then by group. Null is the lowest value, and FAILED the highest."""
    event_time, available_at, sequence, value = entry
    group, value = value if isinstance(value, tuple) else (None, value)
    value_key = (0,) if value is None else (2,) if value is FAILED else (1, value_sort_key(value))
    has_sequence, has_group = sequence is not None, group is not None
    return event_time, available_at, has_sequence, sequence, value_key, has_group, group
