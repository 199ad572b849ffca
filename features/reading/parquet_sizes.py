"""Checks how far the columns of a Parquet file expand, before they are read."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Set
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.reading import limits
from tondo.features.reading.files import DataFile

_VALUE_BYTES, _BUFFER_BYTES = 8, 1 << 14


def check_expansion(
    file: DataFile, metadata: pq.FileMetaData, columns: Set[str], groups: Iterable[int]
) -> None:
    """Raises BadInput if a top-level column of a local file exceeds the limit in a row group."""
    limit = limits.unpacked_limit(file.path.stat().st_size)
    paths = [metadata.schema.column(index).path for index in range(metadata.num_columns)]
    leaves = [n for n, path in enumerate(paths) if {path, path.partition(".")[0]} & columns]
    with pq.ParquetFile(file.path, metadata=metadata, buffer_size=_BUFFER_BYTES) as parquet:
        for group in groups if leaves else ():
            # Reading no rows reports damaged metadata, on which ``column`` aborts the process.
            next(parquet.reader.iter_batches(0, [group], leaves, use_threads=False), None)
            for chunk in map(metadata.row_group(group).column, leaves):
                size = max(chunk.total_uncompressed_size, chunk.num_values * _VALUE_BYTES)
                if size > limit or _repeats_too_much(file, metadata, group, chunk, limit):
                    raise limits.expansion_error(f"{file.name}, column {chunk.path_in_schema!r}")


def _repeats_too_much(
    file: DataFile, metadata: pq.FileMetaData, group: int, chunk: Any, limit: int
) -> bool:
    """Adds up the strings of a chunk, whose recorded size counts each distinct one only once."""
    has_strings = chunk.physical_type == "BYTE_ARRAY" and chunk.has_dictionary_page
    # Arrow cannot return a dictionary if the writer has fallen back to a delta encoding.
    is_encoded = has_strings and not any("DELTA" in name for name in chunk.encodings)
    if not is_encoded or chunk.total_uncompressed_size * chunk.num_values <= limit:
        return False
    paths = [chunk.path_in_schema]
    with pq.ParquetFile(
        file.path, metadata=metadata, read_dictionary=paths, buffer_size=_BUFFER_BYTES
    ) as parquet:
        # The first row comes with the whole dictionary, which usually settles the question.
        first_row = next(parquet.iter_batches(1, [group], paths, use_threads=False), ())
        longest = max((pc.max(sizes).as_py() or 0 for sizes, _ in _encoded(*first_row)), default=0)
        if longest and longest * chunk.num_values <= limit:
            return False
        strings = _encoded(*parquet.read_row_group(group, paths)[0].chunks)
        return sum(pc.sum(sizes.take(rows)).as_py() or 0 for sizes, rows in strings) > limit


def _encoded(*arrays: pa.Array) -> Iterator[tuple[pa.Array, pa.Array]]:
    """Yields the lengths in each dictionary of strings, at any depth, and the indices into them."""
    for values in arrays:
        if pa.types.is_struct(values.type):
            yield from _encoded(*values.flatten())
        elif pa.types.is_dictionary(values.type):
            yield pc.binary_length(values.dictionary), values.indices
        elif pa.types.is_nested(values.type):
            yield from _encoded(values.values)
