"""Hashes keys into buckets, matching Iceberg's bucket transform for a single key column.

The hash is MurmurHash3 (x86, 32 bits, seed 0) over the UTF-8 bytes of text and the eight
little-endian bytes of a number, as in appendix B of the Iceberg specification. Rows of a table that
is bucketed by an entity's key therefore need not move, and tasks need not load Iceberg.
"""

from __future__ import annotations

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.batch.order import block_slices
from tondo.features.batch.queries import to_contiguous, to_int64_array

Hashes = npt.NDArray[np.uint32]
_MURMUR_C1, _MURMUR_C2 = np.uint32(0xCC9E2D51), np.uint32(0x1B873593)
_BLOCK_ROWS = 1 << 15
"""Numbers to hash at a time, chosen to fit in the CPU cache."""


def assign_buckets(keys: pa.Table, bucket_count: int) -> npt.NDArray[np.int64]:
    """Returns each row's bucket, hashed from all columns, or 0 if any column is null."""
    hashes = np.zeros(keys.num_rows, dtype=np.uint32)
    null_mask = np.zeros(keys.num_rows, dtype=bool)
    for index, column in enumerate(keys.columns):
        column_hashes = _hash_values(to_contiguous(column))
        hashes = column_hashes if index == 0 else _finalize(_mix(hashes, column_hashes), 8)
        null_mask |= column.is_null().to_numpy()
    buckets = (hashes & np.uint32(0x7FFFFFFF)).astype(np.int64)
    buckets %= bucket_count
    buckets[null_mask] = 0
    return buckets


def _hash_values(values: pa.Array) -> Hashes:
    """Hashes each value. The hash of a null is arbitrary."""
    if values.null_count == len(values):
        return np.zeros(len(values), dtype=np.uint32)
    if pa.types.is_string(values.type):
        dict_array = values.dictionary_encode()  # strings are slow to hash, so each is hashed once
        hashes: Hashes = _hash_strings(dict_array.dictionary)[
            dict_array.indices.fill_null(0).to_numpy()
        ]
        return hashes
    if pa.types.is_floating(values.type):
        floats = values.fill_null(0).to_numpy().astype("<f8") + 0.0  # −0.0 is 0.0
        return _hash_numbers(floats.view("<i8"))
    return _hash_numbers(to_int64_array(values.cast(pa.int64())))


def _hash_numbers(numbers: npt.NDArray[np.int64]) -> Hashes:
    words = np.ascontiguousarray(numbers, "<i8").view("<u4").reshape(-1, 2)
    hashes = np.zeros(len(words), np.uint32)
    for block in block_slices(len(words), _BLOCK_ROWS):
        hashes[block] = _finalize(_mix(_mix(hashes[block], words[block, 0]), words[block, 1]), 8)
    return hashes


def _hash_strings(strings: pa.Array) -> Hashes:
    data = pc.cast(strings, pa.binary())
    lengths = pc.binary_length(data).to_numpy(zero_copy_only=False).astype(np.int64)
    buffer = np.frombuffer(b"".join(data.to_pylist()) + b"\0\0\0", dtype=np.uint8)
    starts = np.concatenate([[0], np.cumsum(lengths)[:-1]]).astype(np.int64)
    hashes = np.zeros(len(lengths), dtype=np.uint32)
    for block in range(int(lengths.max()) // 4):
        mask = lengths >= 4 * (block + 1)
        hashes[mask] = _mix(hashes[mask], _read_words(buffer, starts[mask] + 4 * block, 4))
    for remainder in (1, 2, 3):
        mask = lengths % 4 == remainder
        tail = _read_words(buffer, starts[mask] + lengths[mask] - remainder, remainder)
        hashes[mask] ^= _scramble(tail)
    return _finalize(hashes, lengths.astype(np.uint32))


def _read_words(buffer: npt.NDArray[np.uint8], offsets: npt.NDArray[np.int64], size: int) -> Hashes:
    words = np.zeros(len(offsets), dtype=np.uint32)
    for byte in range(size):
        words |= buffer[offsets + byte].astype(np.uint32) << np.uint32(8 * byte)
    return words


def _mix(hashes: Hashes, words: Hashes) -> Hashes:
    rotated_hashes = _rotate_left(hashes ^ _scramble(words), 13)
    return (rotated_hashes * np.uint32(5) + np.uint32(0xE6546B64)).astype(np.uint32)


def _scramble(words: Hashes) -> Hashes:
    return (_rotate_left(words * _MURMUR_C1, 15) * _MURMUR_C2).astype(np.uint32)


def _rotate_left(words: Hashes, bits: int) -> Hashes:
    return (words << np.uint32(bits)) | (words >> np.uint32(32 - bits))


def _finalize(hashes: Hashes, lengths: Hashes | int) -> Hashes:
    hashes = hashes ^ np.asarray(lengths, dtype=np.uint32)
    for multiplier, shift in ((0x85EBCA6B, 16), (0xC2B2AE35, 13)):
        hashes = (hashes ^ (hashes >> np.uint32(shift))) * np.uint32(multiplier)
    return hashes ^ (hashes >> np.uint32(16))
