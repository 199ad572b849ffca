"""Reads small data files directly, since PyIceberg spends milliseconds on each file's schema."""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.manifest import DataFile
from pyiceberg.schema import Schema

from tondo.features.offline.lake import Condition, filter_rows
from tondo.features.system.lake_files import is_local, prefetch_map, resolve_file_system

_MAX_FILE_ROWS = 1 << 20
"""The size of PyIceberg's row groups. In larger files, its scan can skip some of them."""
_MAX_THREADS = 8


def can_read_directly(files: Sequence[DataFile], schema: pa.Schema) -> bool:
    """Checks whether all files are small and local, and no column is nested."""
    return not any(pa.types.is_nested(field.type) for field in schema) and all(
        file.record_count <= _MAX_FILE_ROWS and is_local(file.file_path) for file in files
    )


def read_directly(
    files: Sequence[DataFile], table_schema: Schema, schema: pa.Schema, where: Sequence[Condition]
) -> pa.Table:
    """Reads the columns of ``schema``, and returns the rows that match all conditions, in order."""
    # Columns are matched by id, because a name such as "address.city" is escaped in the files.
    ids = {field.name: field.field_id for field in table_schema.fields}

    def read(file: DataFile) -> pa.Table:
        with pa.OSFile(resolve_file_system(file.file_path)[1]) as stream:
            parquet = pq.ParquetFile(stream, pre_buffer=False)
            names_by_id = {
                int(f.metadata[b"PARQUET:field_id"]): f.name for f in parquet.schema_arrow
            }
            names = [names_by_id.get(ids[name]) for name in schema.names]
            rows = parquet.read([name for name in names if name], use_threads=len(files) == 1)
        columns = [
            rows[name] if name else pa.nulls(file.record_count, field.type)  # a newer column
            for name, field in zip(names, schema, strict=True)
        ]
        return filter_rows(pa.Table.from_arrays(columns, schema=schema), where)

    threads = min(pa.cpu_count(), len(files), _MAX_THREADS)
    return pa.concat_tables(prefetch_map(read, files, threads) if threads > 1 else map(read, files))
