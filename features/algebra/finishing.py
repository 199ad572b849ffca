"""A fast path that decodes, merges and finalizes packed partials in one step.

A request reads each partial only once, so allocating objects would dominate its cost. Common
aggregations are therefore computed directly from the bytes, and the rest fall back to their
algebras. This duplicates the format in bytes.py; a property test checks that the results match. A
fixed-width format would be faster to read, but would require larger cells, changes to every writer
and a migration.

A group's partials are stored contiguously. Each finisher takes the buffers to merge and the offset
of the next partial in each buffer, and advances the offsets in place.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Callable, Sequence
from functools import reduce
from typing import Any, cast

from tondo.features.algebra import exact
from tondo.features.algebra.bytes import BinaryReader, damaged_partial_error
from tondo.features.algebra.collections import Grouped, format_map_key
from tondo.features.algebra.compiled import CompiledAggregation, Slots
from tondo.features.algebra.folding import fold_values
from tondo.features.algebra.kinds import (
    Algebra,
    Count,
    FirstLast,
    FloatSum,
    IntSum,
    MinMax,
)
from tondo.features.algebra.newest_events import NewestEvents, read_numbers
from tondo.features.algebra.ranking import Quantile, without_rounding
from tondo.features.algebra.state import NEVER, OpenCell
from tondo.features.algebra.values import EXPIRED, finish_partial
from tondo.features.durations import FOREVER
from tondo.features.errors import ValueStateError
from tondo.features.language.aggregations import MAX_GROUPS
from tondo.features.values.integers import check_int64

ValueAndState = tuple[Any, str]
"""A (value, state) pair like ``Value``. A plain tuple is five times faster to create."""
Finisher = Callable[[list[bytes], list[int]], ValueAndState]

_EMPTY_RESULT: ValueAndState = (None, "empty")
_ERROR_RESULT: ValueAndState = (None, "error")
_INLINE_BIAS = 64
"""The encoding of 0, and the bias added to single-byte integers (see bytes.py)."""
_INLINE_LIMIT = 128
"""A first byte of ``_ZERO + _SMALL + n`` starts an integer of ``n`` bytes."""
_LONG_INT_MARKER = 191
_FLOAT_TAG, _NONE_TAG = ord("f"), ord("n")
_unpack_float = struct.Struct("<d").unpack_from
_EVENT_STRUCT = struct.Struct("<xq8x2sd")
"""The layout of one ``FirstLast`` event: timestamp, sequence and value type tags, and a float."""
_unpack_event = _EVENT_STRUCT.unpack_from
_PLAIN_TAGS = b"nf"
_from_bytes = int.from_bytes
_DECODE_ERRORS = (IndexError, ValueError, struct.error)


def create_finisher(slot: CompiledAggregation) -> Finisher:
    """Returns the function that computes an aggregation's value from packed partials."""
    algebra, kind = slot.algebra, slot.spec.kind
    if isinstance(algebra, Count):
        return _finish_count
    if isinstance(algebra, IntSum):
        return _finish_int_mean if kind == "mean" else _finish_int_sum
    if isinstance(algebra, FloatSum):
        return _float_sum_finisher(algebra, is_mean=kind == "mean")
    if isinstance(algebra, MinMax):
        return _min_max_finisher(algebra, is_max=kind == "max")
    if isinstance(algebra, FirstLast) and slot.spec.k is None:
        return _first_last_finisher(algebra, is_last=kind == "last")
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


def _finish_count(buffers: list[bytes], offsets: list[int]) -> ValueAndState:
    total = 0
    for i, data in enumerate(buffers):
        offset = offsets[i]
        count = data[offset] - _INLINE_BIAS
        offsets[i] = offset + 1
        if count >= _INLINE_LIMIT:
            count, offsets[i] = _read_large_int(data, offset)
        total += count
    return (total, "value") if total else (0, "empty")


def _finish_int_sum(buffers: list[bytes], offsets: list[int]) -> ValueAndState:
    count, total = _read_count_and_sum(buffers, offsets)
    if not count:
        return _EMPTY_RESULT
    try:
        return check_int64(total), "value"
    except ValueStateError:
        return _ERROR_RESULT


def _finish_int_mean(buffers: list[bytes], offsets: list[int]) -> ValueAndState:
    count, total = _read_count_and_sum(buffers, offsets)
    return (exact.rounded_ratio(total, count), "value") if count else _EMPTY_RESULT


def _read_count_and_sum(buffers: list[bytes], offsets: list[int]) -> tuple[int, int]:
    total_count = total = 0
    for i, data in enumerate(buffers):
        offset = offsets[i]
        count = data[offset] - _INLINE_BIAS
        offset += 1
        if count >= _INLINE_LIMIT:
            count, offset = _read_large_int(data, offset - 1)
        subtotal = data[offset] - _INLINE_BIAS
        offset += 1
        if subtotal >= _INLINE_LIMIT:
            subtotal, offset = _read_large_int(data, offset - 1)
        offsets[i] = offset
        total_count += count
        total += subtotal
    return total_count, total


def _float_sum_finisher(algebra: FloatSum, *, is_mean: bool) -> Finisher:
    fallback = _generic_finisher(algebra)

    def finish(buffers: list[bytes], offsets: list[int]) -> ValueAndState:
        start_offsets = offsets.copy()
        total_count = total = min_exponent = 0
        for i, data in enumerate(buffers):
            offset = offsets[i]
            count = data[offset] - _INLINE_BIAS
            offset += 1
            if count >= _INLINE_LIMIT:
                count, offset = _read_large_int(data, offset - 1)
            mantissa = data[offset] - _INLINE_BIAS
            offset += 1
            if _INLINE_LIMIT <= mantissa < _LONG_INT_MARKER:  # the common case, inlined for speed
                end = offset + mantissa - _INLINE_LIMIT
                mantissa, offset = _from_bytes(data[offset:end], "little", signed=True), end
            elif mantissa == _LONG_INT_MARKER:
                mantissa, offset = _read_large_int(data, offset - 1)
            exponent = data[offset] - _INLINE_BIAS
            offset += 1
            if exponent >= _INLINE_LIMIT:
                exponent, offset = _read_large_int(data, offset - 1)
            if data[offset] != _INLINE_BIAS:  # NaN or an infinity
                offsets[:] = start_offsets
                return fallback(buffers, offsets)
            offsets[i] = offset + 1
            total_count += count
            if exponent >= min_exponent:
                total += mantissa << (exponent - min_exponent)
            else:
                total, min_exponent = (total << (min_exponent - exponent)) + mantissa, exponent
        if not total_count:
            return _EMPTY_RESULT
        return exact.rounded_ratio(total, total_count if is_mean else 1, min_exponent), "value"

    return finish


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


def _min_max_finisher(algebra: MinMax, *, is_max: bool) -> Finisher:
    fallback = _generic_finisher(algebra)

    def finish(buffers: list[bytes], offsets: list[int]) -> ValueAndState:
        start_offsets = offsets.copy()
        best_value = None
        for i, data in enumerate(buffers):
            offset = offsets[i]
            kind = data[offset]
            if kind == _NONE_TAG:
                offsets[i] = offset + 1
                continue
            if kind != _FLOAT_TAG:
                offsets[:] = start_offsets
                return fallback(buffers, offsets)
            (value,) = _unpack_float(data, offset + 1)
            offsets[i] = offset + 9
            if value != value:
                best_value = math.nan
            elif best_value is None or (value > best_value if is_max else value < best_value):
                best_value = value
        return _EMPTY_RESULT if best_value is None else (best_value, "value")

    return finish


def _first_last_finisher(algebra: FirstLast, *, is_last: bool) -> Finisher:
    fallback = _generic_finisher(algebra)

    def finish(buffers: list[bytes], offsets: list[int]) -> ValueAndState:
        start_offsets = offsets.copy()
        best_time, best_value = None, None
        for i, data in enumerate(buffers):
            offset = offsets[i]
            if data[offset] == _INLINE_BIAS:
                offsets[i] = offset + 1
                continue
            if len(data) < offset + _EVENT_STRUCT.size:
                offsets[:] = start_offsets
                return fallback(buffers, offsets)
            time, type_tags, value = _unpack_event(data, offset)
            if type_tags != _PLAIN_TAGS or time == best_time:  # a sequence, no float, or a tie
                offsets[:] = start_offsets
                return fallback(buffers, offsets)
            offsets[i] = offset + _EVENT_STRUCT.size
            if best_time is None or (time > best_time) == is_last:
                best_time, best_value = time, value
        return _EMPTY_RESULT if best_time is None else (best_value, "value")

    return finish


def _read_large_int(data: bytes, offset: int) -> tuple[int, int]:
    """Decodes a multi-byte integer and returns (value, next offset)."""
    source = BinaryReader(data, offset)
    return source.integer(), source.offset


class GroupReader:
    """Computes selected aggregations in a storage group directly from packed cells.

    The cells must not contain future events.
    """

    def __init__(self, slots: Slots, group_index: int, indexes: Sequence[int]) -> None:
        group = slots.groups[group_index]
        self.number = group_index
        self.window, self.hop = group.window or 0, group.hop or 1
        self.members = [group.members[index] for index in indexes]
        self._indexes = indexes
        self._finishers = [create_finisher(slots[i]) for i in group.members[: max(indexes) + 1]]
        self._reads_all = list(indexes) == list(range(len(group.members)))
        algebras = [group.algebras[index] for index in indexes]
        self._empty_values: list[ValueAndState] = [finish_partial(a, a.empty()) for a in algebras]
        self._times_struct = struct.Struct(f"<{len(group.members)}q")

    def read_window(self, cells: Sequence[OpenCell], start: int) -> list[ValueAndState]:
        """Aggregates the events at or after ``start`` (µs). Raises DamagedData if corrupt."""
        buffers: list[bytes] = []
        offsets: list[int] = []
        try:
            for cell in cells:
                cell.locate_since(self.number, start, buffers, offsets)
            return self._finish_all(buffers, offsets)
        except _DECODE_ERRORS:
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
        except _DECODE_ERRORS:
            raise damaged_partial_error() from None
        return (values, FOREVER) if ttl is None else self._apply_ttl(values, latest_times, q, ttl)

    def _finish_all(self, buffers: list[bytes], offsets: list[int]) -> list[ValueAndState]:
        if not buffers:
            return self._empty_values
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
        places, slot = [slots.places[index] for index in members], slots[members[0]]
        super().__init__(slots, places[0][0], [member for _, member in places])
        self.members = list(members)
        self.window, self.ending = slot.spec.lookback or 0, slot.spec.ending or 0

    def read_between(self, cells: Sequence[OpenCell], start: int, end: int) -> list[ValueAndState]:
        """Aggregates the window ``[start, end)``, in µs. Raises DamagedData if corrupt."""
        buffers, offsets = [], []
        try:
            for cell in cells:
                for data, offset in cell.locate_between(self.number, start, end):
                    buffers.append(data)
                    offsets.append(offset)
            return self._finish_all(buffers, offsets)
        except _DECODE_ERRORS:
            raise damaged_partial_error() from None


class EventWindowReader(GroupReader):
    """Reads the aggregations ``members``, which share one list of the newest events."""

    def __init__(self, slots: Slots, members: Sequence[int]) -> None:
        super().__init__(slots, slots.places[members[0]][0], [0] * len(members))
        self.members = list(members)
        self._owner = slots[slots.owners[members[0]]].algebra
        self._algebras = [cast(NewestEvents, slots[index].algebra) for index in members]
        self._empty_values = self._finish_all([], [])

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
                partials = map(self._owner.read, map(BinaryReader, buffers, offsets))
                entries = reduce(self._owner.merge, partials, ())
            results.append(finish_partial(algebra, entries))
        return results
