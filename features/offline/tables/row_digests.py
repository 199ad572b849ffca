"""Hashes of rows, and sets of hashes that can be larger than memory."""

from __future__ import annotations

import secrets
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.algebra.view import typed_columns
from tondo.features.definitions.sources import Source

Ints = npt.NDArray[np.int64]
UInt64Array = npt.NDArray[np.uint64]
IN_MEMORY = 1 << 20
"""The maximum length of an in-memory sorted run. Longer runs spill to disk."""


class NumberSet:
    """A growing set of evenly distributed 64-bit numbers, such as hashes.

    The numbers are in sorted runs of decreasing size, as in a log-structured merge tree. Runs on
    disk are unnamed temporary files in ``folder``, which disappear with the process.
    """

    def __init__(self, folder: Path | None = None) -> None:
        self._folder = folder
        self._runs: list[UInt64Array] = []

    def add(self, numbers: UInt64Array) -> None:
        """Adds numbers to the set. Duplicates are allowed. Raises OSError on a disk failure."""
        run = np.sort(numbers)
        run = run[np.diff(run, prepend=~run[:1]) != 0]
        if not len(run):
            return
        while self._runs and len(self._runs[-1]) <= len(run):
            run = self._merge_runs(self._runs.pop(), run)
        self._runs.append(run)

    def contains(self, numbers: UInt64Array) -> npt.NDArray[np.bool_]:
        """Returns a boolean membership mask for ``numbers``."""
        order = np.argsort(numbers)
        queries = numbers[order]  # neighbors are then looked up in the same part of a file
        is_member = np.zeros(len(numbers), dtype=bool)
        for run in self._runs:
            positions = np.searchsorted(run, queries)
            is_member[order] |= run[np.minimum(positions, len(run) - 1)] == queries
        return is_member

    def _merge_runs(self, left_run: UInt64Array, right_run: UInt64Array) -> UInt64Array:
        """Merges two sorted runs, in chunks if they are large."""
        part_count = 1 + (len(left_run) + len(right_run)) // IN_MEMORY
        if part_count == 1:
            return np.sort(np.concatenate([left_run, right_run]))
        edges = np.array(
            [(part << 64) // part_count for part in range(1, part_count)], dtype=np.uint64
        )
        with tempfile.TemporaryFile(dir=self._folder) as file:
            for left, right in zip(
                _split_run(left_run, edges), _split_run(right_run, edges), strict=True
            ):
                file.write(np.sort(np.concatenate([left, right])).data)
            file.flush()
            return np.memmap(file, dtype=np.uint64, mode="r")


def _split_run(run: UInt64Array, edges: UInt64Array) -> list[UInt64Array]:
    return np.split(run, np.searchsorted(run, edges))


Words = npt.NDArray[np.uint64]
_SEEDS, _NULL_HASH = np.frombuffer(secrets.token_bytes(32), dtype=np.uint64).reshape(2, 2, 1)
_WORD_BYTES = 8
_PREFIX_MASKS = np.array(
    [(1 << 8 * count) - 1 for count in range(_WORD_BYTES + 1)], dtype=np.uint64
)
"""Masks for the first 0 to 8 bytes of a little-endian word."""


def row_digests(columns: Sequence[pa.Array]) -> Words:
    """Computes a 128-bit hash per row, returned as an array of shape (2, rows).

    An accidental collision is practically impossible even among billions of rows. The seeds are
    random for each process: nobody can construct a collision, and digests from different processes
    are not comparable.

    The columns are numbers, booleans, times, strings, or lists of these. Null equals null, NaN
    equals NaN, and −0.0 equals 0.0.
    """
    digests = np.zeros((2, len(columns[0])), dtype=np.uint64)
    for column in columns:
        digests = _mix(digests ^ _hash_values(column))
    return digests


def column_digests(rows: pa.Table, source: Source, names: Sequence[str]) -> UInt64Array:
    """Returns a 64-bit hash of each row's values in these columns, in their declared types."""
    if not rows.num_rows:
        return np.zeros(0, np.uint64)
    return np.asarray(row_digests([*typed_columns(rows, source, names).values()])[0])


def _hash_values(values: pa.Array) -> Words:
    if pa.types.is_string(values.type):
        hashes = _hash_strings(values)
    elif pa.types.is_list(values.type):
        hashes = _hash_lists(values)
    else:
        hashes = _mix(_SEEDS ^ _to_words(values))
    if values.null_count:
        hashes[:, values.is_null().to_numpy(zero_copy_only=False)] = _NULL_HASH
    return hashes


def _to_words(values: pa.Array) -> Words:
    if pa.types.is_floating(values.type):
        floats = values.fill_null(0.0).to_numpy(zero_copy_only=False) + 0.0  # turns −0.0 into 0.0
        floats[np.isnan(floats)] = np.nan  # NaNs can differ in their bits
        return np.asarray(floats.view(np.uint64))
    integers = values.cast(pa.int64()).fill_null(0).to_numpy(zero_copy_only=False)
    return np.asarray(integers.view(np.uint64))


def _hash_strings(strings: pa.Array) -> Words:
    _, offsets, content = strings.buffers()
    boundaries = np.frombuffer(offsets, dtype=np.int32)[strings.offset :][: len(strings) + 1]
    starts, lengths = (
        boundaries[:-1].astype(np.int64) - boundaries[0],
        np.diff(boundaries).astype(np.int64),
    )
    data = content[boundaries[0] : boundaries[-1]].to_pybytes() if content else b""
    # View a word at every byte offset, because strings are not aligned.
    words = np.ndarray(len(data) + 1, "<u8", data + bytes(_WORD_BYTES), strides=(1,))

    def read_word(rows: Ints, index: int) -> Words:
        remaining_bytes = np.minimum(lengths[rows] - _WORD_BYTES * index, _WORD_BYTES)
        return np.asarray(
            words[starts[rows] + _WORD_BYTES * index] & _PREFIX_MASKS[remaining_bytes]
        )

    return _hash_sequences(lengths, -(-lengths // _WORD_BYTES), read_word)


def _hash_lists(lists: pa.Array) -> Words:
    starts = lists.offsets.to_numpy().astype(np.int64)
    element_hashes, lengths = _hash_values(lists.values), np.diff(starts)
    return _hash_sequences(
        lengths, lengths, lambda rows, index: element_hashes[:, starts[rows] + index]
    )


def _hash_sequences(
    lengths: Ints, word_counts: Ints, read_word: Callable[[Ints, int], Words]
) -> Words:
    """Hashes variable-length sequences of 64-bit words.

    ``read_word(rows, index)`` returns the word at ``index`` for each of the given rows.
    """
    hashes = _mix(_SEEDS ^ lengths.astype(np.uint64))
    for index in range(int(word_counts.max(initial=0))):
        rows = np.flatnonzero(word_counts > index)
        hashes[:, rows] = _mix(hashes[:, rows] ^ read_word(rows, index))
    return hashes


def _mix(words: Words) -> Words:
    """Applies MurmurHash3's finalizer, which is a bijection."""
    for multiplier in (0xFF51AFD7ED558CCD, 0xC4CEB9FE1A85EC53):
        words = (words ^ (words >> np.uint64(33))) * np.uint64(multiplier)
    return words ^ (words >> np.uint64(33))
