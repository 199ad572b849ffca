"""A column of lists as one flat array, so that list functions need no loop over rows."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property

import numpy as np
import pyarrow as pa

from tondo.features.language.columns import Array, Mask, Values, as_arrow, null_mask, pc, to_numpy
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.integers import INT_MAX, INT_MIN

_BLOCK_SIZE = 1 << 15
"""Elements to process at a time, chosen to fit in the CPU cache."""


@dataclass(frozen=True)
class Segments:
    """Row i consists of ``elements[offsets[i]:offsets[i + 1]]``. The offsets start at 0."""

    elements: pa.Array
    offsets: Array

    @classmethod
    def of(cls, column: pa.Array, *, keys: bool = False) -> Segments:
        """Takes the elements of lists, or the values or ``keys`` of maps, without copying them."""
        elements = column.values
        if pa.types.is_map(column.type):
            elements = elements.field(0 if keys else 1)
        offsets = (
            to_numpy(column.offsets).astype(np.int64) if len(column) else np.zeros(1, np.int64)
        )
        return cls(elements[offsets[0] : offsets[-1]], offsets - offsets[0])

    @property
    def starts(self) -> Array:
        """The index of each row's first element."""
        return self.offsets[:-1]

    @cached_property
    def lengths(self) -> Array:
        """The number of elements in each row."""
        return np.diff(self.offsets)

    def to_lists(self) -> pa.ListArray:
        """Converts the rows to Arrow lists."""
        return pa.ListArray.from_arrays(pa.array(self.offsets, pa.int32()), self.elements)

    def blocks(self) -> Iterator[Segments]:
        """Splits the rows into one or more blocks."""
        cuts = np.searchsorted(self.offsets, np.arange(_BLOCK_SIZE, self.offsets[-1], _BLOCK_SIZE))
        start = 0
        for end in sorted({*cuts.tolist(), len(self.starts)}):
            offsets = self.offsets[start : end + 1]
            yield Segments(self.elements[offsets[0] : offsets[-1]], offsets - offsets[0])
            start = end

    def spread(self, values: Array) -> Array:
        """Repeats each row's value for each of its elements."""
        return np.repeat(values, self.lengths)

    def reduce(self, function: np.ufunc, values: Array) -> Array:
        """Reduces one value per element to one per row. An empty row gives zero."""
        has_elements = self.lengths > 0
        results = np.zeros(len(has_elements), values.dtype)
        results[has_elements] = function.reduceat(values, self.starts[has_elements])
        return results

    def count(self, mask: Mask) -> Array:
        """Counts the marked elements of each row."""
        return np.diff(np.searchsorted(np.flatnonzero(mask), self.offsets))

    def filter(self, mask: Mask) -> Segments:
        """Keeps the marked elements."""
        return Segments(self.elements.filter(mask), to_offsets(self.count(mask)))

    def drop_nulls(self) -> Segments:
        """Removes null elements."""
        return self.filter(~null_mask(self.elements)) if self.elements.null_count else self

    def reorder(self, order: Array) -> Segments:
        """Rearranges the elements within their rows."""
        return Segments(self.elements.take(order), self.offsets)

    def at(self, indices: Array) -> pa.Array:
        """Takes one element of each row, or null. Negative indices count from the end."""
        indices = np.where(indices < 0, indices + self.lengths, indices)
        is_outside = (indices < 0) | (indices >= self.lengths)
        return self.elements.take(as_arrow(self.starts + indices, is_outside))

    def matches(self, values: Values) -> Mask:
        """Marks the elements that equal their row's value."""
        if isinstance(values, np.ndarray):
            is_equal: Mask = to_numpy(self.elements) == self.spread(values)
            return is_equal & ~null_mask(self.elements)
        # Copying a row's string for each element is slow, and one byte rules out most of them.
        is_equal = _last_bytes(self.elements) == self.spread(_last_bytes(values))
        candidates = np.flatnonzero(is_equal)
        rows = np.repeat(np.arange(len(values)), np.diff(np.searchsorted(candidates, self.offsets)))
        for start in range(0, len(rows), _BLOCK_SIZE):
            block = slice(start, start + _BLOCK_SIZE)
            pair = self.elements.take(candidates[block]), values.take(rows[block])
            is_equal[candidates[block]] = to_numpy(pc.equal(*pair))
        return is_equal

    def sort_keys(self) -> Array:
        """Returns integers with the order of the non-null elements. NaN is lowest."""
        if pa.types.is_string(self.elements.type):
            encoded = self.elements.dictionary_encode()
            return to_numpy(pc.rank(encoded.dictionary).take(encoded.indices)).astype(np.int64)
        values = to_numpy(self.elements)
        if values.dtype != np.float64:
            return values.astype(np.int64, copy=False)
        bits = (values + 0.0).view(np.int64)
        return np.where(values != values, INT_MIN, np.where(bits < 0, bits ^ INT_MAX, bits))

    def argsort(self, keys: Array) -> Array:
        """Returns the order that sorts each row by one key per element. Ties keep their order."""
        order = np.arange(len(keys))
        # Rows of one length form a matrix, which is much faster to sort than (row, key) pairs.
        for length in sorted_distinct(self.lengths[self.lengths > 1]):
            starts = self.starts[self.lengths == length, None]
            indices = starts + np.arange(length)
            order[indices] = starts + np.argsort(keys[indices], axis=1, kind="stable")
        return order

    def sort(self) -> Segments:
        """Sorts rows that have no nulls."""
        return self.reorder(self.argsort(self.sort_keys()))

    def first_occurrences(self) -> Mask:
        """Marks the elements that do not repeat an earlier one, in rows that have no nulls."""
        keys = self.sort_keys()
        order = self.argsort(keys)
        is_first = np.ones(len(keys), dtype=bool)
        is_first[order[1:]] = np.diff(keys[order]) != 0
        is_first[order[self.starts[self.lengths > 0]]] = True
        return is_first


def _last_bytes(strings: pa.StringArray) -> Array:
    """Returns the last byte of each string, or 0 for an empty one."""
    _, offset_buffer, data = strings.buffers()
    last_bytes = np.zeros(len(strings), np.uint8)
    if len(strings) and data is not None and data.size:
        offsets = np.frombuffer(offset_buffer, np.int32, len(strings) + 1, 4 * strings.offset)
        characters = np.frombuffer(data, np.uint8)
        for start in range(0, len(strings), _BLOCK_SIZE):
            block = offsets[start : start + _BLOCK_SIZE + 1]
            last_bytes[start : start + _BLOCK_SIZE] = characters.take(block[1:] - 1) * (
                block[1:] > block[:-1]
            )
    return last_bytes


def to_offsets(lengths: Array) -> Array:
    """Converts the lengths of rows to their offsets."""
    return np.concatenate([[0], np.cumsum(lengths)])
