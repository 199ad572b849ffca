"""Shuffles rows between tasks through files, so that no process loads a whole table.

An exchange file is an Arrow file with one record batch per bucket, or per part of the spine. A task
reads only the batch that it needs. The files are on a disk that all tasks share, or in object
storage.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.system.lake_files import is_local, read_with_prefetch, resolve_file_system
from tondo.features.system.storage import open_new_file

ExchangePath = Path | str


def write_partitioned(
    path: ExchangePath, table: pa.Table, partition_ids: npt.NDArray[np.int64], partition_count: int
) -> list[int]:
    """Writes one batch per partition, preserving row order. Returns the batch sizes."""
    # NumPy sorts numbers of up to 16 bits by counting, which is ten times as fast.
    order = np.argsort(partition_ids.astype(np.min_scalar_type(partition_count)), kind="stable")
    sorted_table = table.take(pa.array(order)).combine_chunks()
    boundaries = np.searchsorted(partition_ids[order], np.arange(partition_count + 1)).tolist()
    with _open_writer(path, table.schema) as writer:
        for start, end in itertools.pairwise(boundaries):
            writer.write_batch(_to_single_batch(sorted_table.slice(start, end - start)))
    return [end - start for start, end in itertools.pairwise(boundaries)]


def write_parts(path: ExchangePath, parts: Iterable[pa.Table]) -> list[int]:
    """Writes one batch per part, using the first part's schema. Returns the batch sizes."""
    rows: list[int] = []
    with ExitStack() as stack:
        for part in parts:
            if not rows:
                schema = part.schema
                writer = stack.enter_context(_open_writer(path, schema))
            writer.write_batch(_to_single_batch(part.cast(schema)))
            rows.append(part.num_rows)
    return rows


def read_partition(paths: Sequence[ExchangePath], partition: int) -> pa.Table:
    """Reads one partition from several exchange files, in file order."""
    return pa.concat_tables(
        read_with_prefetch(lambda path: open_partition(path, partition), paths, str(paths[0]))
    )


def open_partition(path: ExchangePath, partition: int) -> pa.Table:
    """Reads one partition from an exchange file."""
    return pa.Table.from_batches([open_exchange(path).get_batch(partition)])


def open_exchange(path: ExchangePath) -> pa.ipc.RecordBatchFileReader:
    """Opens an exchange file. A local file is memory-mapped."""
    files, name = resolve_file_system(str(path))
    return pa.ipc.open_file(
        pa.memory_map(name) if is_local(str(path)) else files.open_input_file(name)
    )


@contextmanager
def _open_writer(path: ExchangePath, schema: pa.Schema) -> Iterator[pa.ipc.RecordBatchFileWriter]:
    filesystem, name = resolve_file_system(str(path))
    with open_new_file(filesystem, name) as sink, pa.ipc.new_file(sink, schema) as writer:
        yield writer


def _to_single_batch(table: pa.Table) -> pa.RecordBatch:
    batches = table.combine_chunks().to_batches()
    return batches[0] if batches else pa.RecordBatch.from_pylist([], schema=table.schema)
