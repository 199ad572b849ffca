"""The algebra of ``over(events(n))``: keeps the newest events, and aggregates them when read.

A partial has the order and the encoding of ``last(k=n)``, so the C extension can merge it.
"""

from __future__ import annotations

import re
import struct
from bisect import bisect_left
from functools import lru_cache
from itertools import islice
from operator import itemgetter
from typing import Any

from tondo.features.algebra.bytes import SIZE_TAG_BASE, BinaryReader, BinaryWriter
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
_LONG_INTEGERS = b"|".join(b"%c.{%d}" % (SIZE_TAG_BASE + size, size) for size in range(1, 9))
_NUMBER = b"[nTF]|f.{8}|i(?:[^%c-\xff]|%b)" % (SIZE_TAG_BASE, _LONG_INTEGERS)
_NUMERIC_ENTRY = re.compile(b".{16}(?:%b)(%b)|" % (_NUMBER, _NUMBER), re.DOTALL)
"""Captures the value of an entry without strings or lists. At any other, it captures nothing."""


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


def read_numbers(buffers: list[bytes], offsets: list[int]) -> list[Any] | None:
    """Returns the values of encoded partials, newest first, without decoding their entries.

    Returns None unless all values are numbers or null, and each partial is newer than the last.
    """
    values: list[Any] = []
    newest_time = None
    for buffer, offset in zip(buffers, offsets, strict=True):
        data = BinaryReader(buffer, offset)
        if (count := data.integer()) <= 0:
            return None
        if block := _peek_plain_entries(data, count):
            values[:0] = _values_struct(count).unpack(block)
            oldest_offset = data.offset + len(block) - _PLAIN_ENTRY.size
        else:
            matches = [*islice(_NUMERIC_ENTRY.finditer(buffer, data.offset), count)]
            encoded_values = [*map(itemgetter(1), matches)]
            if not all(encoded_values):
                return None
            values[:0] = map(_decode_value, encoded_values)
            oldest_offset = matches[-1].start()
        if newest_time is not None and BinaryReader(buffer, oldest_offset).time() <= newest_time:
            return None
        newest_time = data.time()
    return values


@lru_cache(4_096)
def _decode_value(encoded: bytes) -> Any:
    return BinaryReader(encoded).value()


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
