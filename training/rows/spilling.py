"""Builds tables and arrays from parts, and keeps large ones on disk.

The results are ordinary Arrow tables and NumPy arrays. Large ones are memory-mapped from anonymous
files, so the system can reclaim their pages, and no rows are left behind if the process crashes.
"""

from __future__ import annotations

import mmap
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import IO, Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.system.operating_system import release_memory
from tondo.training.errors import TrainingError

MAX_IN_MEMORY_BYTES = 16 << 20
"""The size above which a table or array spills to disk."""


def should_spill(size: int) -> bool:
    """Whether a table or array of ``size`` bytes is too large to keep in memory."""
    return size > MAX_IN_MEMORY_BYTES


def release_freed_memory() -> None:
    """Returns freed memory to the OS, since Arrow and NumPy cannot reuse each other's."""
    pa.default_memory_pool().release_unused()
    release_memory()


@contextmanager
def spill_file() -> Iterator[IO[bytes]]:
    """Opens an anonymous file in ``TMPDIR``. Raises TrainingError if it cannot be written."""
    try:
        with tempfile.TemporaryFile() as file:
            yield file
    except OSError as error:
        if error.errno is None:  # Arrow reports damaged input this way
            raise
        raise TrainingError(
            f"the training rows do not fit on the disk at {tempfile.gettempdir()}: {error}",
            "Free some space, or set TMPDIR to a folder on a larger disk.",
        ) from error


def collect_table(schema: pa.Schema, batches: Iterable[pa.RecordBatch]) -> pa.Table:
    """Concatenates batches, spilling to disk if they are large."""
    buffered_batches, remaining_batches, size = [], iter(batches), 0
    for batch in remaining_batches:
        buffered_batches.append(batch)
        size += batch.get_total_buffer_size()
        if should_spill(size):
            break
    else:
        return pa.Table.from_batches(buffered_batches, schema)
    with spill_file() as file:
        # Unlike the file format, the stream format lets each batch have its own dictionaries.
        with pa.ipc.new_stream(file, schema) as writer:
            while buffered_batches:
                writer.write_batch(buffered_batches.pop(0))
            for batch in remaining_batches:
                writer.write_batch(batch)
        return pa.ipc.open_stream(pa.py_buffer(_map_file(file))).read_all()


def collect_array(
    shape: tuple[int, ...], dtype: npt.DTypeLike, parts: Iterable[npt.NDArray[Any]]
) -> npt.NDArray[Any]:
    """Concatenates parts into a new, writable array, spilling to disk if it is large."""
    item_type = np.dtype(dtype)
    if item_type.hasobject or not should_spill(int(np.prod(shape)) * item_type.itemsize):
        return np.concatenate(list(parts), dtype=item_type)
    with spill_file() as file:
        # Writing through the mapping would kill the process with SIGBUS if the disk is full.
        for part in parts:
            file.write(np.ascontiguousarray(part, item_type).view(np.uint8).data)
        return np.frombuffer(_map_file(file), item_type).reshape(shape)


def _map_file(file: IO[bytes]) -> mmap.mmap:
    file.flush()
    return mmap.mmap(file.fileno(), 0)
