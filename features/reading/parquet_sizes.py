"""Checks how far the columns of a Parquet file expand, before they are read."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.reading import limits
from tondo.features.reading.files import DataFile

_VALUE_BYTES = 8


def check_expansion(
    file: DataFile, metadata: pq.FileMetaData, columns: Collection[str], groups: Iterable[int]
) -> None:
    """Raises BadInput if one of the top-level columns exceeds the limit in one row group."""
    for index in groups:
        group = metadata.row_group(index)
        chunks = [*map(group.column, range(group.num_columns))]
        limit = limits.unpacked_limit(sum(chunk.total_compressed_size for chunk in chunks))
        for chunk in chunks:
            path = chunk.path_in_schema
            if path not in columns and path.partition(".")[0] not in columns:
                continue
            size = max(chunk.total_uncompressed_size, chunk.num_values * _VALUE_BYTES)
            if size > limit or _repeats_too_much(file, metadata, index, chunk, limit):
                raise limits.expansion_error(f"{file.name}, column {path!r}")


def _repeats_too_much(
    file: DataFile, metadata: pq.FileMetaData, group: int, chunk: Any, limit: int
) -> bool:
    """Adds up the strings of a chunk, whose recorded size counts each distinct one only once."""
    has_strings = chunk.physical_type == "BYTE_ARRAY" and chunk.has_dictionary_page
    if not has_strings or chunk.total_uncompressed_size * chunk.num_values <= limit:
        return False
    paths = [chunk.path_in_schema]
    with pq.ParquetFile(
        file.path.as_posix(), metadata=metadata, filesystem=file.storage, read_dictionary=paths
    ) as parquet:
        # The first row comes with the whole dictionary, which usually settles the question.
        first_row = next(parquet.iter_batches(1, [group], paths, use_threads=False))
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
