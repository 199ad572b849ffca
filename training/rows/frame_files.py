"""Reads selected rows from a training frame's Parquet files, a batch at a time."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.training.rows.spilling import collect_table

Mask = npt.NDArray[np.bool_]
BATCH_VALUES = 1 << 23
"""The maximum number of values to decode at a time."""
_MAX_BATCH_ROWS = 1 << 17
"""The chunk size of ``pq.read_table``."""


def read_selected_rows(paths: Sequence[Path], mask: Mask) -> pa.Table:
    """Reads the rows that ``mask`` selects, in order. It has one entry per row of all files."""
    return collect_table(pq.read_schema(paths[0]), _read_batches(paths, mask))


def read_selections(paths: Sequence[Path], masks: Mapping[str, Mask]) -> dict[str, pa.Table]:
    """Reads the rows of each mask. A frame that is a single batch is decoded only once."""
    metadata = pq.read_metadata(paths[0])
    is_one_group = len(paths) == metadata.num_row_groups == 1 and metadata.num_rows
    if not is_one_group or metadata.num_rows > _batch_rows(metadata.row_group(0)):
        return {name: read_selected_rows(paths, mask) for name, mask in masks.items()}
    schema, start = pq.read_schema(paths[0]), 0
    parts: dict[str, list[pa.RecordBatch]] = {name: [] for name in masks}
    for batch in _read_batches(paths, np.ones(metadata.num_rows, np.bool_)):
        for name, mask in masks.items():
            parts[name].append(batch.filter(pa.array(mask[start : start + len(batch)])))
        start += len(batch)
    return {name: collect_table(schema, parts.pop(name)) for name in masks}


def _read_batches(paths: Sequence[Path], mask: Mask) -> Iterator[pa.RecordBatch]:
    for path in paths:
        with pq.ParquetFile(path, pre_buffer=False) as file:
            for index in range(file.num_row_groups):
                group_mask, mask = np.split(mask, [file.metadata.row_group(index).num_rows])
                if group_mask.any():
                    yield from _read_row_group(file, index, group_mask)


def _batch_rows(group: pq.RowGroupMetaData) -> int:
    # This counts the items of lists, so that rows with embeddings get smaller batches.
    value_count = sum(group.column(column).num_values for column in range(group.num_columns))
    return int(min(_MAX_BATCH_ROWS, max(1, BATCH_VALUES * group.num_rows // value_count)))


def _read_row_group(file: pq.ParquetFile, index: int, mask: Mask) -> Iterator[pa.RecordBatch]:
    batch_rows = _batch_rows(file.metadata.row_group(index))
    # Every thread's allocator would hold on to the memory of its batches.
    for batch in file.iter_batches(batch_rows, row_groups=[index], use_threads=False):
        batch_mask, mask = np.split(mask, [batch.num_rows])
        if batch_mask.any():
            yield batch if batch_mask.all() else batch.filter(pa.array(batch_mask))
