"""Loads training data into memory, or spills it to disk if it is too large.

Spilled rows are memory-mapped from an anonymous file, which is freed even if the process crashes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain

import numpy as np

from tondo.training.dataset import PART_VALUES, TrainingRows, concat_rows, read_parts
from tondo.training.package.arrays import Floats, Ints, Matrix
from tondo.training.package.columns import CATEGORY_DROPOUT
from tondo.training.package.operating_system import usable_memory_bytes
from tondo.training.rows.spilling import collect_array, release_freed_memory, spill_file
from tondo.training.trainers.port import TrainingJob

_CHUNK_VALUES = 1 << 17
_MEMORY_DIVISOR = 8
"""A matrix spills to disk if it needs more than 1/n of the memory.

Libraries copy matrices in memory, and there is one each for training and validation.
"""


def collect_rows(job: TrainingJob, parts: Iterable[TrainingRows]) -> TrainingRows:
    """Concatenates parts, spilling to disk if they exceed the job's memory budget."""
    max_bytes, size = (job.memory or usable_memory_bytes()) // _MEMORY_DIVISOR, 0
    buffered_parts: list[TrainingRows] = []
    remaining_parts = iter(parts)
    for part in remaining_parts:
        buffered_parts.append(part)
        size += part.matrix.nbytes
        if size > max_bytes:
            return _spill_to_disk(chain(buffered_parts, remaining_parts))
    return _move_into_one(buffered_parts) if len(buffered_parts) > 1 else buffered_parts[0]


def _move_into_one(parts: list[TrainingRows]) -> TrainingRows:
    """Concatenates parts and empties the list.

    A large matrix is mapped from a file, which leaves the memory to the library's own copy. It is
    still passed to the library in one piece, so ``is_on_disk`` is false for it.
    """
    rows = concat_rows(map(_without_matrix, parts))
    shape = len(rows.label), rows.matrix.shape[1]
    matrix = collect_array(shape, np.float32, (part.matrix for part in parts))
    parts.clear()
    release_freed_memory()
    return replace(rows, matrix=matrix)


def _without_matrix(rows: TrainingRows) -> TrainingRows:
    return replace(rows, matrix=rows.matrix[:0].copy())


def is_on_disk(matrix: Matrix) -> bool:
    """Whether the matrix exceeded the memory budget, and must be read from disk in chunks."""
    return isinstance(matrix, np.memmap)


def rows_per_chunk(matrix: Matrix) -> int:
    """Returns the chunk size in rows. An in-memory matrix is processed as a single chunk."""
    return max(1, PART_VALUES // matrix.shape[1] if is_on_disk(matrix) else len(matrix))


def float_chunks(matrix: Matrix) -> Iterator[Floats]:
    """Yields the rows as float64, a bounded number at a time."""
    step = max(1, _CHUNK_VALUES // matrix.shape[1])
    for start in range(0, len(matrix), step):
        yield matrix[start : start + step].astype(np.float64)


def column_scales(matrix: Matrix, pools: Ints | None = None) -> tuple[Floats, Floats]:
    """Returns each column's mean and standard deviation, which is 1 for a constant.

    Columns with the same number in ``pools`` are measured together.
    """
    pool = np.arange(matrix.shape[1]) if pools is None else pools

    def compute_mean(transform: Callable[[Floats], Floats]) -> Floats:
        total, count = np.zeros((2, matrix.shape[1]))
        for chunk in float_chunks(matrix):
            is_finite = np.isfinite(chunk)
            total += transform(chunk).sum(axis=0, where=is_finite)
            count += is_finite.sum(axis=0)
        return np.asarray(np.bincount(pool, total) / np.maximum(np.bincount(pool, count), 1))[pool]

    center = compute_mean(lambda chunk: chunk)
    std = np.sqrt(compute_mean(lambda chunk: (chunk - center) ** 2))
    return center, np.where(std > 0, std, 1.0)


def sort_by_group(rows: TrainingRows) -> TrainingRows:
    """Sorts rows so that each ranking group is contiguous."""
    if rows.group is None:
        return rows
    order, step = np.argsort(rows.group, kind="stable"), rows_per_chunk(rows.matrix)
    parts = (rows.take(order[start : start + step]) for start in range(0, len(order), step))
    return _spill_to_disk(parts) if is_on_disk(rows.matrix) else concat_rows(parts)


def read_tree_rows(job: TrainingJob, shard: int, shards: int) -> Iterator[TrainingRows]:
    """Reads a shard of the training rows, with masked categories and empty hidden columns."""
    for rows in mask_categories(read_parts(job.train, shard, shards), job.categories):
        rows.matrix[:, job.hidden] = np.nan
        yield rows


def mask_categories(
    parts: Iterable[TrainingRows], category_sizes: Sequence[int]
) -> Iterator[TrainingRows]:
    """Yields the parts with a reproducible random sample of category values set to missing.

    Trees send missing values to one side of each split. Without missing values in training, that
    side is arbitrary, so rare, new and missing strings would score like an unrelated, often
    extreme, category. Networks also mask categories, but resample every epoch. ``category_sizes``
    holds each column's category count (0 if numeric).
    """
    columns, rng = np.flatnonzero(category_sizes), np.random.default_rng(0)
    for rows in parts:
        if columns.size:
            matrix = rows.matrix.copy()
            is_masked = rng.random((len(matrix), columns.size)) < CATEGORY_DROPOUT
            matrix[:, columns] = np.where(is_masked, np.nan, matrix[:, columns])
            rows = replace(rows, matrix=matrix)
        yield rows


def _spill_to_disk(parts: Iterable[TrainingRows]) -> TrainingRows:
    metadata = []
    with spill_file() as file:
        for part in parts:
            file.write(np.ascontiguousarray(part.matrix).data)
            metadata.append(_without_matrix(part))
        file.flush()
        rows = concat_rows(metadata)
        shape = len(rows.label), rows.matrix.shape[1]
        return replace(rows, matrix=np.memmap(file, np.float32, "r+", shape=shape))
