"""The algebra of ``over(events(n))``: keeps the newest events, and aggregates them when read.

A partial has the order and the encoding of ``last(k=n)``, so the C extension can merge it.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Callable, Mapping
from typing import Any

from tondo.features.algebra import kinds
from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.exact import ALL_FINITE, normalize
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
        self._fold_values = _BULK_FOLDS.get(type(inner))

    def empty(self) -> tuple[Entry, ...]:
        return ()

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        if isinstance(value, tuple) and (value == NULL_EVENT or value[0] is None):
            value = None
        return self.merge(partial, ((*order, value),))

    def merge(self, a: Partial, b: Partial) -> Partial:
        if not a or not b or b[-1][0] > a[0][0]:
            return (b + a)[: self.count]
        return tuple(sorted(a + b, key=_entry_sort_key, reverse=True)[: self.count])

    def finish(self, partial: Partial) -> Any:
        return self.inner.finish(self.fold(partial))

    def fold(self, partial: Partial) -> Partial:
        """Returns the partial of ``inner``. Raises ValueStateError if an event has failed."""
        entries = partial[: self.count]  # it may be shared with a longer window
        values = [entry[3] for entry in entries if entry[3] is not None]
        if FAILED in values:
            raise ValueStateError(f"{values.count(FAILED)} values could not be computed")
        if values and self._fold_values and (folded := self._fold_values(values)) is not None:
            return folded
        folded, add = self.inner.empty(), self.inner.add
        for entry in entries:
            if entry[3] is not None:
                folded = add(folded, entry[3], entry[:3])
        return folded

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        out.integer(len(partial))
        for event_time, available_at, sequence, value in partial:
            out.times(event_time, available_at)
            out.value(sequence)
            out.value([] if value is FAILED else value)

    def read(self, data: BinaryReader) -> Partial:
        count, size = data.integer(), _PLAIN_ENTRY.size
        block = data.peek(count * size)
        if (
            len(block) == count * size
            and block[16::size].count(b"n") == block[17::size].count(b"f") == count
        ):
            data.skip_if_next(block)
            fields = _PLAIN_ENTRY.iter_unpack(block)
            return tuple([(time, known, None, value) for time, known, value in fields])
        return tuple([_read_entry(data) for _ in range(count)])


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


def _to_integers(values: list[Any]) -> tuple[list[int], int]:
    """Returns finite numbers as multiples of one power of two, and its exponent."""
    ratios = [value.as_integer_ratio() for value in values]
    common = max([denominator for _, denominator in ratios])
    integers = [numerator * (common // denominator) for numerator, denominator in ratios]
    return integers, 1 - common.bit_length()


def _fold_float_sum(values: list[Any]) -> Partial:
    if not math.isfinite(sum(values)):
        return None
    integers, exponent = _to_integers(values)
    return len(values), normalize(sum(integers), exponent), ALL_FINITE


def _fold_variance(values: list[Any]) -> Partial:
    if not math.isfinite(sum(values)):
        return None
    integers, exponent = _to_integers(values)
    squares = normalize(sum([integer * integer for integer in integers]), 2 * exponent)
    return len(values), normalize(sum(integers), exponent), squares, ALL_FINITE


_BULK_FOLDS: Mapping[type, Callable[[list[Any]], Partial]] = {
    kinds.Count: len,
    kinds.IntSum: lambda values: (len(values), sum(values)),
    kinds.FloatSum: _fold_float_sum,
    kinds.Variance: _fold_variance,
}
"""Faster equivalents of adding values one by one. They return None for unusual values."""
