"""Prepares the commit of data files that another engine writes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.io.pyarrow import (
    compute_statistics_plan,
    data_file_statistics_from_parquet_metadata,
    parquet_path_to_id_mapping,
    schema_to_pyarrow,
)
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.schema import sanitize_column_names
from pyiceberg.table import Table
from pyiceberg.typedef import Record

from tondo.features.errors import Conflict
from tondo.features.offline.iceberg.metadata_store import MetadataTransaction
from tondo.features.offline.iceberg.tables import iceberg_schema, normalize_spec, to_table_spec
from tondo.features.offline.lake import TableSpec
from tondo.features.offline.tables.data_files import FileLayout, WrittenFile
from tondo.features.offline.tables.event_files import escape_name
from tondo.features.system.lake_files import read_with_prefetch, resolve_file_system


def plan_layout(
    table: Table | None, spec: TableSpec, columns: Sequence[str], prefix: str
) -> FileLayout:
    """Returns the layout that a table will have once it is created or extended with ``spec``."""
    schema = iceberg_schema(spec)
    if table is not None:
        schema, stored_spec = table.schema(), to_table_spec(spec.name, table)
        retyped = stored_spec.retyped_columns(normalize_spec(spec))
        if new_fields := stored_spec.without(retyped).missing_columns(normalize_spec(spec)):
            transaction = MetadataTransaction(table)
            for name in retyped:
                transaction.update_schema().delete_column((name,)).commit()
            with transaction.update_schema() as update:
                update.union_by_name(iceberg_schema(TableSpec(spec.name, new_fields)))
            schema = transaction.result().schema()
        spec = stored_spec
    if spec.bucket_by not in (None, *columns):
        raise Conflict(
            f"{spec.name} is bucketed by {spec.bucket_by!r}, which the new rows lack",
            "Keep that column, or use another table.",
        )
    arrow_schema = schema_to_pyarrow(schema)
    fields = (_with_small_offsets(arrow_schema.field(n)).with_name(escape_name(n)) for n in columns)
    return FileLayout(prefix, pa.schema(fields), spec.bucket_by, spec.buckets)


def _with_small_offsets(field: pa.Field) -> pa.Field:
    kind = field.type
    if pa.types.is_map(kind):
        kind = pa.map_(_with_small_offsets(kind.key_field), _with_small_offsets(kind.item_field))
    elif pa.types.is_large_list(kind) or pa.types.is_list(kind):
        kind = pa.list_(_with_small_offsets(kind.value_field))
    return field.with_type(pa.string() if pa.types.is_large_string(kind) else kind)


def _columns_without_bounds(footer: pq.FileMetaData) -> Iterator[str]:
    """DuckDB omits the bounds of a row group with NaN. PyIceberg would use those of the others."""
    for group in map(footer.row_group, range(footer.num_row_groups)):
        for column in map(group.column, range(group.num_columns)):
            stats = column.statistics
            if stats is None or (stats.num_values and not stats.has_min_max):
                yield column.path_in_schema


def describe_files(table: Table, files: Sequence[WrittenFile]) -> tuple[DataFile, ...]:
    """Builds the manifest entries of data files from their footers."""
    schema = sanitize_column_names(table.schema())
    plan = compute_statistics_plan(schema, table.metadata.properties)
    field_ids = parquet_path_to_id_mapping(schema)
    scheme = "file://" if table.location().startswith("file://") else ""

    def describe(file: WrittenFile) -> DataFile:
        filesystem, path = resolve_file_system(file.path)
        with filesystem.open_input_file(path) as stream:
            footer, size = pq.read_metadata(stream), stream.size()
        statistics = data_file_statistics_from_parquet_metadata(footer, plan, field_ids)
        for name in _columns_without_bounds(footer):
            statistics.column_aggregates.pop(field_ids[name], None)
        return DataFile.from_args(
            content=DataFileContent.DATA,
            file_path=scheme + file.path,
            file_format=FileFormat.PARQUET,
            partition=Record(file.bucket) if table.spec().fields else Record(),
            file_size_in_bytes=size,
            spec_id=table.metadata.default_spec_id,
            **statistics.to_serialized_dict(),
        )

    return tuple(read_with_prefetch(describe, files, table.location()))
