"""Computes the values of a storage group from packed cells, in Python or with csrc/finishing.h.

A group's partials are stored contiguously. Each finisher takes the buffers to merge and the offset
of the next partial in each buffer, and advances the offsets in place.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Callable, Sequence
from functools import reduce
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from tondo.features.algebra import exact
from tondo.features.algebra.bytes import BinaryReader, damaged_partial_error
from tondo.features.algebra.collections import Grouped, format_map_key
from tondo.features.algebra.compiled import CompiledAggregation, Slots
from tondo.features.algebra.folding import fold_values
from tondo.features.algebra.kinds import (
    Algebra,
    FloatSum,
    Partial,
)
from tondo.features.algebra.native_layout import pack_group
from tondo.features.algebra.newest_events import NewestEvents, read_numbers
from tondo.features.algebra.ranking import Quantile, without_rounding
from tondo.features.algebra.state import NEVER, OpenCell
from tondo.features.algebra.values import EXPIRED, finish_partial
from tondo.features.compiled import native
from tondo.features.durations import FOREVER
from tondo.features.language.aggregations import MAX_GROUPS

ValueAndState = tuple[Any, str]
"""A (value, state) pair like ``Value``. A plain tuple is five times faster to create."""
Finisher = Callable[[list[bytes], list[int]], ValueAndState]

_EMPTY_RESULT: ValueAndState = (None, "empty")
DECODE_ERRORS = (ArithmeticError, LookupError, MemoryError, TypeError, ValueError, struct.error)
"""The exceptions that decoding a damaged partial can raise."""


class PythonRow(NamedTuple):
    """An entity's values in one view, for the query times (µs) in [``begins``, ``ends``)."""

    values: list[ValueAndState]
    begins: int
    ends: int


if TYPE_CHECKING:
    FinishedRow = PythonRow
else:
    FinishedRow = getattr(native, "FinishedRow", PythonRow)  # see csrc/values.h


def create_finisher(slot: CompiledAggregation) -> Finisher:
    """Returns the function that computes an aggregation's value from packed partials."""
    algebra, kind = slot.algebra, slot.spec.kind
    if type(algebra) is Grouped and type(algebra.inner) is FloatSum:
        return _grouped_sum_finisher(algebra, is_mean=kind == "mean")
    return _generic_finisher(algebra)


def _generic_finisher(algebra: Algebra) -> Finisher:
    merge = without_rounding(algebra).merge

    def finish(buffers: list[bytes], offsets: list[int]) -> ValueAndState:
        merged_partial = None
        for i, data in enumerate(buffers):
            reader = BinaryReader(data, offsets[i])
            partial = algebra.read(reader)
            merged_partial = partial if i == 0 else merge(merged_partial, partial)
            offsets[i] = reader.offset
        return finish_partial(algebra, merged_partial)

    return finish


def _merge_encoded(algebra: Algebra, buffers: list[bytes], offsets: list[int]) -> Partial:
    partials = map(algebra.read, map(BinaryReader, buffers, offsets))
    return reduce(algebra.merge, partials, algebra.empty())


def _grouped_sum_finisher(algebra: Grouped, *, is_mean: bool) -> Finisher:
    fallback = _generic_finisher(algebra)

    def finish(buffers: list[bytes], offsets: list[int]) -> ValueAndState:
        sums: dict[str, tuple[int, int, int]] = {}
        ends = []
        for reader in map(BinaryReader, buffers, offsets):
            size = reader.integer()
            for _ in range(size):
                group = format_map_key(reader.value())
                count, total, exponent, has_non_finite = reader.integers(4)
                if has_non_finite:
                    return fallback(buffers, offsets)
                if group in sums:
                    old_count, old_total, old_exponent = sums[group]
                    unit = min(exponent, old_exponent)
                    total = (total << (exponent - unit)) + (old_total << (old_exponent - unit))
                    count, exponent = count + old_count, unit
                sums[group] = count, total, exponent
            if size < 0 or len(sums) > MAX_GROUPS:
                return fallback(buffers, offsets)
            ends.append(reader.offset)
        offsets[:] = ends
        results = {
            group: exact.rounded_ratio(total, count if is_mean else 1, exponent)
            for group, (count, total, exponent) in sorted(sums.items())
            if count
        }
        return (results, "value") if results else _EMPTY_RESULT

    return finish


class GroupReader:
    """Computes the aggregations ``members``, of one storage group, directly from packed cells.

    The cells must not contain future events.
    """

    def __init__(self, slots: Slots, members: Sequence[int]) -> None:
        self.number, indexes = slots.places[members[0]][0], [slots.places[i][1] for i in members]
        group = slots.groups[self.number]
        self.window, self.hop = group.window or 0, group.hop or 1
        self.members = list(members)
        self._indexes = indexes
        self._finishers = [create_finisher(slots[i]) for i in group.members[: max(indexes) + 1]]
        self._reads_all = indexes == list(range(len(group.members)))
        algebras = [slots[index].algebra for index in members]
        # The columns of last_events() are finished from one partial, which has its own group.
        self._column_algebras = algebras if slots[members[0]].spec.event_columns else []
        self._empty_values: list[ValueAndState] = [finish_partial(a, a.empty()) for a in algebras]
        self._times_struct = struct.Struct(f"<{len(group.members)}q")

    def program(self, slots: Slots) -> tuple[object, ...]:
        """Describes the group to the C extension, which calls ``read`` unless it is plain."""
        is_plain = type(self) is GroupReader and not self._column_algebras
        layout = pack_group(slots, self.number, self._indexes) if is_plain else None
        return layout, tuple(self._finishers), self._empty_values, self.read

    def read(self, cells: Sequence[OpenCell], query_time: int, ttl: int | None) -> PythonRow:
        """Returns the values as of ``query_time`` (µs). Raises DamagedData if corrupt."""
        if not self.window:
            values, expiry = self.read_unwindowed(cells, query_time, ttl)
            return PythonRow(values, NEVER if ttl is None else query_time, expiry)
        begins = query_time - (query_time - self.window) % self.hop
        return PythonRow(self.read_window(cells, begins - self.window), begins, begins + self.hop)

    def read_window(self, cells: Sequence[OpenCell], start: int) -> list[ValueAndState]:
        """Aggregates the events at or after ``start`` (µs). Raises DamagedData if corrupt."""
        buffers: list[bytes] = []
        offsets: list[int] = []
        try:
            for cell in cells:
                cell.locate_since(self.number, start, buffers, offsets)
            return self._finish_all(buffers, offsets)
        except DECODE_ERRORS:
            raise damaged_partial_error() from None

    def read_unwindowed(
        self, cells: Sequence[OpenCell], q: int, ttl: int | None
    ) -> tuple[list[ValueAndState], int]:
        """Returns the unwindowed values at query time ``q`` and the next TTL expiry (µs)."""
        buffers: list[bytes] = []
        offsets: list[int] = []
        for cell in cells:
            cell.locate_unwindowed(self.number, buffers, offsets)
        if not buffers:
            return self._empty_values, FOREVER
        try:
            latest_times = () if ttl is None else self._latest_event_times(buffers, offsets)
            values = self._finish_all(
                buffers, [offset + self._times_struct.size for offset in offsets]
            )
        except DECODE_ERRORS:
            raise damaged_partial_error() from None
        return (values, FOREVER) if ttl is None else self._apply_ttl(values, latest_times, q, ttl)

    def _finish_all(self, buffers: list[bytes], offsets: list[int]) -> list[ValueAndState]:
        if not buffers:
            return self._empty_values
        if algebras := self._column_algebras:
            partial = _merge_encoded(algebras[0], buffers, offsets)
            return [finish_partial(algebra, partial) for algebra in algebras]
        values = [finish(buffers, offsets) for finish in self._finishers]
        for data, offset in zip(buffers, offsets, strict=True):
            if offset > len(data):
                raise damaged_partial_error()
        return values if self._reads_all else [values[index] for index in self._indexes]

    def _apply_ttl(
        self, values: list[ValueAndState], latest_times: Sequence[int], query_time: int, ttl: int
    ) -> tuple[list[ValueAndState], int]:
        """Marks the expired values. Returns all values and the time (µs) of the next expiry."""
        oldest_time = min(latest_times)
        if oldest_time != NEVER and query_time - oldest_time <= ttl:
            return values, oldest_time + ttl + 1
        results, next_expiry = [], FOREVER
        for value, time in zip(values, latest_times, strict=True):
            if time != NEVER and query_time - time > ttl:
                value = EXPIRED
            elif time != NEVER:
                next_expiry = min(next_expiry, time + ttl + 1)
            results.append(value)
        return results, next_expiry

    def _latest_event_times(self, buffers: list[bytes], offsets: list[int]) -> Sequence[int]:
        times = [
            self._times_struct.unpack_from(*pair) for pair in zip(buffers, offsets, strict=True)
        ]
        latest_times = times[0] if len(times) == 1 else tuple(map(max, *times))
        return latest_times if self._reads_all else [latest_times[index] for index in self._indexes]


class ShiftedWindowReader(GroupReader):
    """Reads the aggregations ``members``, which have one storage group and one shifted window."""

    def __init__(self, slots: Slots, members: Sequence[int]) -> None:
        super().__init__(slots, members)
        slot = slots[members[0]]
        self.window, self.ending = slot.spec.lookback or 0, slot.spec.ending or 0

    def read(self, cells: Sequence[OpenCell], query_time: int, ttl: int | None) -> PythonRow:
        # The two edges move at different times, unless the length is a multiple of the hop.
        moves = [query_time - (query_time - edge) % self.hop for edge in (self.window, self.ending)]
        values = self._read_between(cells, moves[0] - self.window, moves[1] - self.ending)
        return PythonRow(values, max(moves), min(moves) + self.hop)

    def _read_between(self, cells: Sequence[OpenCell], start: int, end: int) -> list[ValueAndState]:
        """Aggregates the window ``[start, end)``, in µs. Raises DamagedData if corrupt."""
        buffers, offsets = [], []
        try:
            for cell in cells:
                for data, offset in cell.locate_between(self.number, start, end):
                    buffers.append(data)
                    offsets.append(offset)
            return self._finish_all(buffers, offsets)
        except DECODE_ERRORS:
            raise damaged_partial_error() from None


class EventWindowReader(GroupReader):
    """Reads the aggregations ``members``, which share one list of the newest events."""

    def __init__(self, slots: Slots, members: Sequence[int]) -> None:
        super().__init__(slots, members)
        self._owner = slots[slots.owners[members[0]]].algebra
        self._algebras = [cast(NewestEvents, slots[index].algebra) for index in members]

    def _finish_all(self, buffers: list[bytes], offsets: list[int]) -> list[ValueAndState]:
        numbers, entries = read_numbers(buffers, offsets) or [], None
        results: list[ValueAndState] = []
        for algebra in self._algebras:
            values = [number for number in numbers[: algebra.count] if number is not None]
            if values and type(algebra.inner) is Quantile and math.isfinite(sum(values)):
                results.append((algebra.inner.of_numbers(values), "value"))
                continue
            if values and (partial := fold_values(algebra.inner, values)):
                results.append(finish_partial(algebra.inner, partial))
                continue
            if entries is None:
                entries = _merge_encoded(self._owner, buffers, offsets)
            results.append(finish_partial(algebra, entries))
        return results
