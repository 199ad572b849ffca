"""A fast 63-bit row hash that is the same in every process, for shuffles between tasks.

Hashes can collide and may change between releases, so they must not be stored.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.batch.order import Ints, block_slices

_Words = npt.NDArray[np.uint64]
_WORD_BYTES = 8
_PREFIX_MASKS = np.array([(1 << 8 * size) - 1 for size in range(_WORD_BYTES + 1)], dtype=np.uint64)
_BLOCK_ROWS = 1 << 14
"""Rows to hash at a time, chosen to fit in the CPU cache."""


def hash_rows(columns: Sequence[pa.Array]) -> Ints:
    """Hashes rows of strings, integers, booleans and times. The hash of a null is arbitrary."""
    hashes = np.zeros(len(columns[0]), dtype=np.uint64)
    for block in block_slices(len(hashes), _BLOCK_ROWS):
        for column in columns:
            hashes[block] = _mix(hashes[block] ^ _to_words(column[block]))
    return (hashes >> 1).view(np.int64)


def _to_words(values: pa.Array) -> _Words:
    if pa.types.is_string(values.type):
        return _hash_strings(values)
    return np.asarray(values.cast(pa.int64()).fill_null(0)).view(np.uint64)


def _hash_strings(strings: pa.Array) -> _Words:
    _, offsets, content = strings.buffers()
    bounds = np.frombuffer(offsets, np.int32, len(strings) + 1, 4 * strings.offset).astype(np.int64)
    data = content[bounds[0] : bounds[-1]].to_pybytes() if content else b""
    # View a word at every byte offset, because strings are not aligned.
    words = np.ndarray(len(data) + 1, "<u8", data + bytes(_WORD_BYTES), strides=(1,))
    starts, lengths = bounds[:-1] - bounds[0], np.diff(bounds)
    hashes, min_length = _mix(lengths.astype(np.uint64)), lengths.min()
    for position in range(0, lengths.max(), _WORD_BYTES):
        rows = slice(None) if position < min_length else np.flatnonzero(lengths > position)
        masks = _PREFIX_MASKS[np.minimum(lengths[rows] - position, _WORD_BYTES)]
        hashes[rows] = _mix(hashes[rows] ^ (words[starts[rows] + position] & masks))
    return hashes


def _mix(words: _Words) -> _Words:
    """Applies MurmurHash3's finalizer in place."""
    for multiplier in (0xFF51AFD7ED558CCD, 0xC4CEB9FE1A85EC53):
        words ^= words >> 33
        words *= np.uint64(multiplier)
    words ^= words >> 33
    return words
