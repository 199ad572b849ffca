"""Finds many byte strings at once, in a time that does not grow with their number.

This is the Rabin-Karp algorithm on arrays. Hashes only select candidates, which are then compared.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cache, cached_property
from typing import Any

import numpy as np
import pyarrow as pa

_FEW_PATTERNS = 16
"""Up to this many patterns, searching for each in turn is faster."""
_SHORT_DATA_BYTES = 256
_CHUNK_BYTES = 1 << 16
_MAX_SUFFIX_BYTES = 256
_BASE = 0x9E3779B97F4A7C15
_FILTER_BITS = 24


class PatternSet:
    """A set of byte strings to search for. Empty ones are ignored."""

    def __init__(self, patterns: Iterable[bytes]) -> None:
        self._patterns = sorted({*patterns} - {b""}, key=len)
        # Patterns of similar length share one pass over the data, which looks for their suffixes.
        self._suffix_sizes: list[int] = []
        self._by_suffix = defaultdict[bytes, list[bytes]](list)
        for pattern in self._patterns:
            size = min(len(pattern), _MAX_SUFFIX_BYTES)
            if not self._suffix_sizes or size > 1.25 * self._suffix_sizes[-1]:
                self._suffix_sizes.append(size)
            self._by_suffix[pattern[-self._suffix_sizes[-1] :]].append(pattern)

    def find(self, data: Any) -> Iterator[tuple[int, bytes]]:
        """Yields (start, pattern) for each occurrence in bytes or an mmap, in no specific order."""
        if len(self._patterns) <= _FEW_PATTERNS:
            for pattern in self._patterns:
                start = -1
                while (start := data.find(pattern, start + 1)) >= 0:
                    yield start, pattern
            return
        for start, end in self._candidates(data):
            for pattern in self._by_suffix.get(data[start:end], ()):
                if end >= len(pattern) and data[end - len(pattern) : end] == pattern:
                    yield end - len(pattern), pattern

    def row_mask(self, column: Any) -> pa.Array:
        """Returns a mask of the values in a string or binary column that contain a pattern."""
        values = column.cast(pa.large_binary()).fill_null(b"")
        values = values.combine_chunks() if isinstance(values, pa.ChunkedArray) else values
        mask = np.zeros(len(values), dtype=bool)
        if len(values):
            _, offset_buffer, data = values.buffers()
            offsets = np.frombuffer(offset_buffer, np.int64, len(values) + 1, 8 * values.offset)
            content, offsets = bytes(data[offsets[0] : offsets[-1]]), offsets - offsets[0]
            spans = ((start, start + len(pattern)) for start, pattern in self.find(content))
            starts, ends = np.fromiter(spans, np.dtype((np.int64, 2))).T
            rows = np.searchsorted(offsets, starts, side="right") - 1
            mask[rows[ends <= offsets[rows + 1]]] = True
        return pa.array(mask)

    def _candidates(self, data: Any) -> Iterator[tuple[int, int]]:
        """Yields the spans that may be a pattern's suffix."""
        if len(data) <= _SHORT_DATA_BYTES:
            for size in self._suffix_sizes:
                yield from enumerate(range(size, len(data) + 1))
            return
        for offset in range(0, len(data), _CHUNK_BYTES):
            chunk = np.frombuffer(
                data[offset : offset + _CHUNK_BYTES + _MAX_SUFFIX_BYTES], np.uint8
            )
            sums = np.zeros(len(chunk) + 1, np.uint64)
            np.cumsum(chunk * _powers(_BASE)[1 : len(chunk) + 1], out=sums[1:])
            for size in self._suffix_sizes:
                hashes = (sums[size:] - sums[:-size])[:_CHUNK_BYTES]
                hashes *= _powers(pow(_BASE, -1, 2**64))[: len(hashes)]
                for start in (self._filter[_to_slots(hashes)].nonzero()[0] + offset).tolist():
                    yield start, start + size

    @cached_property
    def _filter(self) -> Any:
        """A table that says whether any suffix has a given hash."""
        table = np.zeros(1 << _FILTER_BITS, dtype=bool)
        for size in self._suffix_sizes:
            content = b"".join(suffix for suffix in self._by_suffix if len(suffix) == size)
            suffixes = np.frombuffer(content, np.uint8).reshape(-1, size)
            table[_to_slots(suffixes @ _powers(_BASE)[1 : size + 1])] = True
        return table


def _to_slots(hashes: Any) -> Any:
    return (hashes >> np.uint64(64 - _FILTER_BITS)).view(np.int64)


@cache
def _powers(base: int) -> Any:
    """Returns 1, base, base² and so on, modulo 2⁶⁴."""
    factors = np.full(_CHUNK_BYTES + _MAX_SUFFIX_BYTES + 1, base, np.uint64)
    factors[0] = 1
    return factors.cumprod()
