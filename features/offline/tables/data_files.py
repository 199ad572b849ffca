"""Writes a lake table's data files without loading Iceberg or connecting to its catalog."""

from __future__ import annotations

import shutil
import uuid
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.offline.tables.event_files import escape_name
from tondo.features.system.lake_files import is_local, resolve_file_system
from tondo.features.values.distinct import sorted_distinct

_FILE_BYTES = 64 << 20
"""The size in memory of the rows that are collected for one file, or for one file per bucket."""
_ROW_GROUP_ROWS = 1 << 17


class WrittenFile(NamedTuple):
    """A data file that has not been committed. ``bucket`` is None for null keys or no buckets."""

    path: str
    rows: int
    bucket: int | None = None


@dataclass(frozen=True, slots=True)
class FileLayout:
    """Where and how to write data files.

    Attributes:
        prefix: The start of each file's path or URL.
        schema: The columns as stored: with escaped names and, in a table, Iceberg's field ids.
    """

    prefix: str
    schema: pa.Schema
    bucket_by: str | None = None
    buckets: int = 0

    def write(self, tables: Iterable[pa.Table]) -> list[WrittenFile]:
        """Writes rows whose columns are in the order of the schema."""
        files: list[WrittenFile] = []
        buffer, size = list[pa.Table](), 0
        for rows in tables:
            if rows.num_rows:
                buffer.append(pa.Table.from_arrays(rows.columns, schema=self.schema))
                size += rows.nbytes
            if size >= _FILE_BYTES:
                files += self._write_buckets(buffer)
                buffer, size = [], 0
        return [*files, *(self._write_buckets(buffer) if buffer else ())]

    def move_in(self, file: Path, rows: int) -> WrittenFile:
        """Moves or uploads a local file that already has this layout."""
        location = self._new_location()
        filesystem, path = resolve_file_system(location)
        if is_local(location):
            shutil.move(file, path)
        else:
            with file.open("rb") as content, filesystem.open_output_stream(path) as stream:
                shutil.copyfileobj(content, stream)
        return WrittenFile(location, rows)

    def _write_buckets(self, tables: Sequence[pa.Table]) -> Iterator[WrittenFile]:
        rows = pa.concat_tables(tables)
        if self.bucket_by is None:
            yield self._write_file(rows, None)
            return
        keys = rows.select([escape_name(self.bucket_by)])
        buckets = np.where(keys[0].is_null().to_numpy(), -1, assign_buckets(keys, self.buckets))
        for bucket in sorted_distinct(buckets).tolist():
            yield self._write_file(rows.filter(buckets == bucket), None if bucket < 0 else bucket)

    def _write_file(self, rows: pa.Table, bucket: int | None) -> WrittenFile:
        location = self._new_location()
        filesystem, path = resolve_file_system(location)
        strings = [field.name for field in rows.schema if pa.types.is_string(field.type)]
        with filesystem.open_output_stream(path) as stream:
            pq.write_table(
                rows, stream, _ROW_GROUP_ROWS, compression="zstd", use_dictionary=strings
            )
        return WrittenFile(location, rows.num_rows, bucket)

    def _new_location(self) -> str:
        location = f"{self.prefix}{uuid.uuid4().hex}.parquet"
        if is_local(location):
            Path(resolve_file_system(location)[1]).parent.mkdir(parents=True, exist_ok=True)
        return location
