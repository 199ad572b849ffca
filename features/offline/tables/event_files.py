"""Reads the Parquet files of a source's table, without loading Iceberg."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.shuffle.exchange import open_partition
from tondo.features.reading.batching import BATCH_BYTES, row_ranges
from tondo.features.system.lake_files import read_with_prefetch, resolve_file_system
from tondo.features.values.dtypes import to_arrow


@dataclass(frozen=True, slots=True)
class EventFile:
    """A Parquet data file in a source's table.

    ``bucket`` is None if the table is not bucketed or the keys are null. ``first`` is the
    table-wide index of the file's first row.
    """

    path: str
    rows: int
    bucket: int | None = None
    first: int = 0


@dataclass(frozen=True, slots=True)
class EventFiles:
    """A table's data files and bucketing scheme at one snapshot."""

    files: tuple[EventFile, ...]
    bucket_by: str | None = None
    buckets: int = 0

    def __post_init__(self) -> None:
        row_offsets = itertools.accumulate((file.rows for file in self.files), initial=0)
        files = (
            replace(f, first=offset) for f, offset in zip(self.files, row_offsets, strict=False)
        )
        object.__setattr__(self, "files", tuple(files))

    @property
    def rows(self) -> int:
        """The number of events in all files."""
        return sum(file.rows for file in self.files)

    def is_bucketed_for(self, view: ViewPlan, bucket_count: int) -> bool:
        """Checks whether the table's existing bucketing can be reused for a view.

        The table must be bucketed by the view's key, and its bucket count must be a multiple of
        ``bucket_count``. This works because ``hash % 4 == hash % 16 % 4``.
        """
        keys = view.view.event_key_columns
        return keys == (self.bucket_by,) and self.buckets % bucket_count == 0

    def files_in_bucket(self, bucket: int, bucket_count: int) -> tuple[EventFile, ...]:
        """Returns the files in a bucket. Files with null keys are excluded."""
        return tuple(
            f for f in self.files if f.bucket is not None and f.bucket % bucket_count == bucket
        )


def group_files(files: Sequence[Any], max_rows: int) -> Iterator[tuple[Any, ...]]:
    """Groups files into batches of at most ``max_rows`` rows. A larger file is its own batch.

    Batches of files that know their ``decoded_bytes`` are also limited in size.
    """
    sizes = [getattr(file, "decoded_bytes", 0) for file in files]
    for part in row_ranges([file.rows for file in files], max_rows, sizes):
        yield tuple(files[part.start : part.stop])


def group_event_files(
    files: Sequence[EventFile], columns: Sequence[str], max_rows: int
) -> Iterator[tuple[EventFile, ...]]:
    """Like ``group_files``, but a batch of these columns is also limited in size.

    The width of a row comes from a sample, since metadata counts a repeated text only once.
    """
    if len(files) > 1 and sum(file.rows for file in files) > _SMALL_FILE_ROWS:
        file_system, path = resolve_file_system(max(files, key=lambda file: file.rows).path)
        with pq.ParquetFile(path, filesystem=file_system) as parquet:
            names = [*match_stored_names(columns, {*parquet.schema_arrow.names})]
            sample = next(parquet.iter_batches(_SAMPLE_ROWS, columns=names, use_threads=False))
        max_rows = min(max_rows, BATCH_BYTES * sample.num_rows // max(sample.nbytes, 1))
    return group_files(files, max_rows)


def read_files(
    files: Sequence[EventFile], source: Source, columns: Sequence[str], repeated: Sequence[str] = ()
) -> pa.Table:
    """Reads files in order, skipping the row numbers listed in the ``repeated`` files."""
    return pa.concat_tables(iter_file_tables(files, source, columns, repeated))


def iter_file_tables(
    files: Sequence[EventFile],
    source: Source,
    columns: Sequence[str],
    duplicate_files: Sequence[str] = (),
) -> Iterator[pa.Table]:
    """Yields one table per file, skipping the row numbers listed in ``duplicate_files``."""

    def read(file: EventFile) -> pa.Table:
        return _read_file(file, source, columns, duplicate_files)

    if files:
        yield from read_with_prefetch(read, files, files[0].path)


def _read_file(
    file: EventFile, source: Source, columns: Sequence[str], duplicate_files: Sequence[str]
) -> pa.Table:
    # One file, not a dataset: folders named like key=value must not become columns.
    files, path = resolve_file_system(file.path)
    parquet = pq.ParquetFile(path, filesystem=files)
    columns_by_stored_name = match_stored_names(columns, set(parquet.schema_arrow.names))
    table = parquet.read(list(columns_by_stored_name), use_threads=file.rows > _SMALL_FILE_ROWS)
    table = table.rename_columns([columns_by_stored_name[name] for name in table.column_names])
    for name in set(columns).difference(table.column_names):  # added after the file was written
        table = table.append_column(name, pa.nulls(table.num_rows, to_arrow(source.columns[name])))
    table = table.select(columns)
    if not all(field.nullable for field in table.schema):  # DuckDB decides this for each file
        table = pa.table(table.columns, table.column_names)
    mask = np.ones(table.num_rows, dtype=bool)
    for path in duplicate_files:
        row_numbers = open_partition(path, 0).column(0).to_numpy()
        low, high = np.searchsorted(row_numbers, [file.first, file.first + table.num_rows])
        mask[row_numbers[low:high] - file.first] = False
    return table if mask.all() else table.filter(pa.array(mask))


def match_stored_names(columns: Sequence[str], stored_names: set[str]) -> dict[str, str]:
    """Maps a file's column names to the requested columns, omitting those that it lacks."""
    names = {name if name in stored_names else escape_name(name): name for name in columns}
    return {stored: name for stored, name in names.items() if stored in stored_names}


def escape_name(name: str) -> str:
    """Returns a column's name in Iceberg's data files, such as ``cart_x2Etax`` for ``cart.tax``.

    It repeats PyIceberg's ``make_compatible_name``, so that tasks need not load Iceberg.
    """

    def escape(index: int, character: str) -> str:
        if character == "_" or (character.isalnum() if index else character.isalpha()):
            return character
        return f"_{character}" if character.isdigit() else f"_x{ord(character):X}"

    return "".join(itertools.starmap(escape, enumerate(name)))


_SAMPLE_ROWS = 1_024
_SMALL_FILE_ROWS = 100_000
"""Up to this size, handing a file's columns to other threads costs more time than it saves."""
