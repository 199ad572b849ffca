"""Converts table scans to lazy Ray datasets."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa
import ray.data
from ray.data.block import BlockMetadata

from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.offline.table_scans import ScanPart, TableScan

SHARD_ROWS = 1_000_000
"""The number of rows that one task deduplicates. Larger scans are shuffled by event id first."""
_ESTIMATED_VALUE_BYTES = 16
_SHARD_COLUMN = "__shard"
_Reader = Callable[[], Iterator[pa.Table]]


def to_dataset(scan: TableScan, **read_options: Any) -> ray.data.Dataset:
    """Returns a dataset whose tasks read the scan. ``read_options`` go to ``read_datasource``."""
    if scan.id_columns and scan.rows > SHARD_ROWS:
        dataset = _shuffle_by_id(scan, read_options)
    else:
        is_single_task = scan.id_columns or not scan.parts
        scans = [scan] if is_single_task else [replace(scan, parts=[part]) for part in scan.parts]
        readers = [each.tables for each in scans]
        datasource = TondoDatasource(scan, readers, scan.schema)
        dataset = ray.data.read_datasource(datasource, **read_options)
    dataset.set_name(scan.name)
    return dataset


def _shuffle_by_id(scan: TableScan, read_options: dict[str, Any]) -> ray.data.Dataset:
    shards = math.ceil(scan.rows / SHARD_ROWS)
    readers = [partial(_read_with_shards, part, scan.id_columns, shards) for part in scan.parts]
    rows = ray.data.read_datasource(TondoDatasource(scan, readers, None), **read_options)
    finish = replace(scan, parts=()).finish

    def deduplicate(shard: pa.Table) -> pa.Table:
        return finish(shard)

    groups = rows.groupby(_SHARD_COLUMN, num_partitions=shards)
    return groups.map_groups(deduplicate, batch_format="pyarrow")


def _read_with_shards(part: ScanPart, id_columns: Sequence[str], shards: int) -> Iterator[pa.Table]:
    for rows in part.read():
        ids = rows.select(id_columns)
        # Rows without an id are never duplicates, and would otherwise all go to the same task.
        lacks_id = np.any([column.is_null().to_numpy() for column in ids.columns], axis=0)
        shard = np.where(lacks_id, np.arange(len(rows)) % shards, assign_buckets(ids, shards))
        yield rows.append_column(_SHARD_COLUMN, pa.array(shard))


class TondoDatasource(ray.data.Datasource):  # type: ignore[misc]
    """A datasource with one task per reader. Ray's dashboard shows it as ``ReadTondo``."""

    def __init__(
        self, scan: TableScan, readers: Sequence[_Reader], schema: pa.Schema | None
    ) -> None:
        super().__init__()
        self._readers = readers
        self._schema = schema
        self._size = max(1, scan.rows) * len(scan.schema) * _ESTIMATED_VALUE_BYTES

    def estimate_inmemory_data_size(self) -> int:
        """Returns a rough size. Without one, Ray splits even a tiny table into 200 blocks."""
        return self._size

    def get_read_tasks(self, *args: Any, **kwargs: Any) -> list[ray.data.ReadTask]:
        """Returns the tasks without row counts, which Ray would report as exact."""
        metadata = BlockMetadata(num_rows=None, size_bytes=None, exec_stats=None, input_files=None)
        return [ray.data.ReadTask(read, metadata, schema=self._schema) for read in self._readers]
