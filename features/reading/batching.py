"""Sizes batches by their bytes, so that neither wide rows nor tiny files set the cost of a load."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

import pyarrow as pa

BATCH_ROWS, BATCH_BYTES = 500_000, 64 << 20
VALUE_BYTES = 8
"""The size to expect of a value, if only their number is known."""


def rows_per_batch(rows: int, size: float) -> int:
    """Returns how many rows fit into a batch, if ``rows`` of them take ``size`` bytes."""
    return max(1, min(BATCH_ROWS, int(BATCH_BYTES * max(rows, 1) / max(size, 1))))


def split_batch(batch: pa.RecordBatch) -> Iterator[pa.RecordBatch]:
    """Yields the rows in slices that fit into a batch."""
    step = rows_per_batch(batch.num_rows, batch.nbytes)
    return (batch.slice(start, step) for start in range(0, batch.num_rows, step))


def fill_batches[Rows: (pa.Table, pa.RecordBatch)](pieces: Iterable[Rows]) -> Iterator[list[Rows]]:
    """Groups consecutive pieces with the same schema. An oversized piece stays alone."""
    group, rows, size = list[Rows](), 0, 0
    for piece in pieces:
        piece_size = piece.nbytes
        is_full = rows + piece.num_rows > BATCH_ROWS or size + piece_size > BATCH_BYTES
        if group and (is_full or piece.schema != group[0].schema):
            yield group
            group, rows, size = [], 0, 0
        group.append(piece)
        rows, size = rows + piece.num_rows, size + piece_size
        if rows + piece.num_rows > BATCH_ROWS or size + piece_size > BATCH_BYTES:
            yield group  # another such piece would not fit, so do not read it before this is done
            group, rows, size = [], 0, 0
    if group:
        yield group


def row_ranges(
    row_counts: Sequence[int], max_rows: int, sizes: Sequence[int] = ()
) -> Iterator[range]:
    """Groups consecutive parts into ranges of at most ``max_rows`` rows, and a batch's bytes.

    An oversized part gets its own range.
    """
    start = rows = size = 0
    for index, count in enumerate(row_counts):
        part_size = sizes[index] if sizes else 0
        if index > start and (rows + count > max_rows or size + part_size > BATCH_BYTES):
            yield range(start, index)
            start, rows, size = index, 0, 0
        rows, size = rows + count, size + part_size
    if row_counts:
        yield range(start, len(row_counts))
