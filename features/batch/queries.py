"""Represents spine rows as queries, and events as intervals of query indices.

A query is a spine row with a key and a timestamp. Queries are sorted by (entity, time), so each
event contributes to a contiguous range of queries. The range starts once both the event time and
the available time have passed, and ends when the event's hop leaves the window. An aggregation is
then a sum, minimum or maximum over the intervals that cover a query.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.batch.order import argsort_selected, block_slices
from tondo.features.values.distinct import sorted_distinct

Ints = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]

_MAX_SLOTS_PER_ROW = 4
"""Integer keys are looked up in an array if their range is at most this many times the rows."""
_SEARCH_BLOCK_ROWS = 1 << 14
"""Targets to search for at a time, chosen to fit in the CPU cache."""


@dataclass(frozen=True, slots=True)
class Intervals:
    """The half-open range ``[first, end)`` of query indices that each event contributes to.

    ``size`` is the total number of queries. ``first`` never exceeds ``end``, and the range may be
    empty. Events are sorted by entity and event time, so ``end`` never decreases within an entity,
    unless requests were appended as events.
    """

    first: Ints
    end: Ints
    size: int

    def chosen(self, selection: Mask | Ints) -> Intervals:
        """Returns the intervals selected by a mask or by indices."""
        return Intervals(self.first[selection], self.end[selection], self.size)

    @property
    def has_sorted_ends(self) -> bool:
        """Whether later intervals never end earlier."""
        return _is_sorted(self.end)

    def runs(self) -> tuple[Ints, Ints] | None:
        """Returns each query's event range ``[low, high)``, or None if not contiguous."""
        if not (_is_sorted(self.first) and _is_sorted(self.end)):
            return None
        return cumulative_counts(self.end, self.size), cumulative_counts(self.first, self.size)


def _is_sorted(numbers: Ints) -> bool:
    return bool((numbers[1:] >= numbers[:-1]).all())


def cumulative_counts(numbers: Ints, size: int) -> Ints:
    """Returns cumulative counts: how many ``numbers`` are <= i, for each i in ``range(size)``."""
    counts = np.bincount(numbers, minlength=size + 1)[:size]
    return np.cumsum(counts, out=counts)


class SpineQueries:
    """The spine rows with a non-null key and timestamp, sorted by entity and time.

    ``codes`` are entity codes and ``times`` are UTC microseconds. ``bounds`` contains each entity's
    start offset, followed by the query count. The constructor takes all spine rows, with code −1
    for a null key.
    """

    def __init__(self, codes: Ints, times: Ints, is_valid: Mask, entity_count: int) -> None:
        self.rows = argsort_selected(codes, times, is_valid & (codes >= 0))
        self.codes = codes[self.rows]
        self.times = times[self.rows]
        self.size = len(self.rows)
        self.bounds = entity_bounds(self.codes, entity_count)
        self._query_index: pa.Array | None = None

    def scatter(self, values: pa.Array, row_count: int) -> pa.Array:
        """Scatters per-query values to spine rows. Rows without a query are null."""
        if self._query_index is None:
            indices = np.full(row_count, -1, dtype=np.int64)
            indices[self.rows] = np.arange(self.size)
            self._query_index = pa.array(indices, mask=indices < 0)
        return values.take(self._query_index)

    def scatter_mask(self, mask: Mask, row_count: int) -> Mask:
        """Scatters a per-query mask to spine rows. Rows without a query are false."""
        spine_mask = np.zeros(row_count, dtype=bool)
        spine_mask[self.rows] = mask
        return spine_mask


def entity_bounds(codes: Ints, entity_count: int) -> Ints:
    """Returns each entity's start index in the sorted codes, followed by the total length."""
    return np.searchsorted(codes, np.arange(entity_count + 1))


def search_ranges(
    times: Ints, low: Ints, high: Ints, targets: Ints, *, after_equal: bool = False
) -> Ints:
    """Binary-searches for each of ``targets`` in its sorted range ``times[low:high]``.

    Returns the insertion point before equal times, or after them with ``after_equal``.
    """
    is_before: Callable[..., Any] = np.less_equal if after_equal else np.less
    all_positions = low.copy()
    for block in block_slices(len(low), _SEARCH_BLOCK_ROWS):
        positions, ends = all_positions[block], high[block]
        max_length = int((ends - positions).max())
        for step in (1 << bit for bit in reversed(range(max_length.bit_length()))):
            probe_indexes = positions + (step - 1)
            should_advance = (probe_indexes < ends) & is_before(
                times.take(probe_indexes, mode="clip"), targets[block]
            )
            positions += should_advance * step  # a masked addition takes several times as long
    return all_positions


def entity_codes(spine: list[pa.Array], events: list[pa.Array]) -> tuple[Ints, Ints, int]:
    """Returns entity codes for the spine rows and the events, and the number of entities.

    −1 means null or unknown. Codes follow key order, so events sorted by key are also sorted by
    code. Both sides must have the same key columns, in order and type.
    """
    spine_codes, event_codes, size = _factorize(spine[0], events[0])
    for left, right in zip(spine[1:], events[1:], strict=True):
        left_codes, right_codes, cardinality = _factorize(left, right)
        spine_codes, event_codes = (
            _combine_codes(spine_codes, left_codes, cardinality),
            _combine_codes(event_codes, right_codes, cardinality),
        )
        distinct_codes = sorted_distinct(spine_codes[spine_codes >= 0])
        spine_codes, event_codes = (
            _renumber(spine_codes, distinct_codes),
            _renumber(event_codes, distinct_codes),
        )
        size = len(distinct_codes)
    return spine_codes, event_codes, size


def find_rows(keys: list[pa.Array], distinct_keys: list[pa.Array]) -> Ints:
    """Returns each key's row in ``distinct_keys``, or −1 if it is null or not found."""
    codes, distinct_codes, size = entity_codes(keys, distinct_keys)
    row_by_code = np.full(size + 1, -1, dtype=np.int64)
    row_by_code[distinct_codes] = np.arange(len(distinct_codes))
    row_by_code[-1] = -1
    return row_by_code[codes]


def _factorize(left: pa.Array, right: pa.Array) -> tuple[Ints, Ints, int]:
    if left.type == right.type == pa.int64() and left.null_count < len(left):
        low, high = (bound.as_py() for bound in pc.min_max(left).values())
        if high - low < _MAX_SLOTS_PER_ROW * (len(left) + len(right)):
            return _factorize_dense(left, right, low, high - low + 1)
    distinct_values = left.unique().drop_null()
    distinct_values = distinct_values.take(pc.sort_indices(distinct_values))
    return (
        _look_up_codes(left, distinct_values),
        _look_up_codes(right, distinct_values),
        len(distinct_values),
    )


def _factorize_dense(
    left: pa.Array, right: pa.Array, low: int, span: int
) -> tuple[Ints, Ints, int]:
    """Factorizes integers without hashing. Those in ``left`` are in ``[low, low + span)``."""

    def to_slots(column: pa.Array) -> Ints:
        # Unsigned, a key below the range wraps around. All unknown keys share one extra slot.
        offsets = (to_int64_array(column) - low).view(np.uint64)
        slots: Ints = np.minimum(offsets, span, out=offsets).view(np.int64)
        if column.null_count:
            slots[column.is_null().to_numpy(zero_copy_only=False)] = span
        return slots

    left_slots, is_used = to_slots(left), np.zeros(span + 1, dtype=bool)
    is_used[left_slots] = True
    used_slots = np.flatnonzero(is_used[:span])
    codes = np.full(span + 1, -1, dtype=np.int64)
    codes[used_slots] = np.arange(len(used_slots))
    return codes[left_slots], codes[to_slots(right)], len(used_slots)


def _look_up_codes(column: pa.Array, distinct_values: pa.Array) -> Ints:
    codes = pc.fill_null(pc.index_in(column, value_set=distinct_values, skip_nulls=True), -1)
    return np.asarray(codes.to_numpy(zero_copy_only=False), dtype=np.int64)


def _combine_codes(left: Ints, right: Ints, size: int) -> Ints:
    return np.where((left < 0) | (right < 0), -1, left * size + right)


def _renumber(codes: Ints, distinct_codes: Ints) -> Ints:
    if not len(distinct_codes):
        return np.full(len(codes), -1, dtype=np.int64)
    indices = np.minimum(np.searchsorted(distinct_codes, codes), len(distinct_codes) - 1)
    return np.where((codes >= 0) & (distinct_codes[indices] == codes), indices, -1)


def to_contiguous(column: pa.ChunkedArray) -> pa.Array:
    """Combines a column's chunks. Unlike ``combine_chunks``, it does not copy a single chunk."""
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()


def to_int64_array(array: Any) -> Ints:
    """Converts an Arrow integer or timestamp column to int64, replacing nulls with 0."""
    if pa.types.is_timestamp(array.type):
        array = array.cast(pa.int64())
    if array.null_count:
        array = pc.fill_null(array, 0)
    return np.asarray(array.to_numpy(zero_copy_only=False), dtype=np.int64)
