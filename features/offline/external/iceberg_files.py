"""Rejects the data files of an Iceberg table that PyIceberg cannot read, or would read wrongly."""

from __future__ import annotations

from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyiceberg.manifest import DataFile, FileFormat
from pyiceberg.schema import Schema
from pyiceberg.table import Table

from tondo.features.errors import BadInput
from tondo.features.reading.nested_values import leaf_fields, map_leaves
from tondo.features.reading.orc_files import is_from_spark
from tondo.features.reading.orc_footer import OrcFooter

_REWRITE_HINT = (
    "In Spark, set the table's write.format.default to parquet, and call rewrite_data_files with "
    "options => map('rewrite-all', 'true')."
)
_OVERFLOW = "has times outside the years 1678 to 2261, which cannot be read from this kind of file"
_MAX_MICROS = 2**63 // 1_000


def check_data_file(table: Table, file: DataFile, projection: Schema) -> None:
    """Raises BadInput if the columns in ``projection`` cannot be read correctly from a file."""
    if file.file_format == FileFormat.AVRO:
        raise BadInput(f"{file.file_path} is an Avro file, which cannot be read", _REWRITE_HINT)
    is_orc = file.file_format == FileFormat.ORC
    # Only a table with a name mapping can have files that were written outside Iceberg.
    if is_orc or table.name_mapping():
        ids = {field.field_id for field in projection.fields}
        schemas = table.schemas().values()
        names = {field.name for each in schemas for field in each.fields if field.field_id in ids}
        with table.io.new_input(file.file_path).open() as stream:
            (_check_orc if is_orc else _check_int96)(file.file_path, stream, names)


def _check_orc(path: str, stream: Any, names: set[str]) -> None:
    from pyarrow.orc import ORCFile

    orc = ORCFile(stream)
    footer = OrcFooter(stream if isinstance(stream, pa.NativeFile) else pa.PythonFile(stream, "r"))
    for name in sorted(names.intersection(footer.overflowing_columns())):
        raise BadInput(f"{path}, column {name!r} {_OVERFLOW}", _REWRITE_HINT)
    if is_from_spark(orc) and orc.nstripes and _naive_time_columns(orc.schema, names):
        zone = footer.writer_zone(0)
        if zone.removeprefix("Etc/") not in ("UTC", "GMT"):
            raise BadInput(
                f"{path} was imported into Iceberg with local times in {zone}",
                "Read the original folder with Orc(…), or copy its rows into a new table.",
            )


def _check_int96(path: str, stream: Any, names: set[str]) -> None:
    """Checks the values, because INT96 has no statistics and overflows without an error."""
    parquet = pq.ParquetFile(stream, coerce_int96_timestamp_unit="us")

    def check(values: pa.Array) -> pa.Array:
        if values.type == pa.timestamp("us"):
            largest = pc.max(pc.abs(values.cast(pa.int64()))).as_py() or 0
            if largest > _MAX_MICROS:
                raise BadInput(f"{path}, column {name!r} {_OVERFLOW}", _REWRITE_HINT)
        return values

    for name in _naive_time_columns(pq.read_schema(stream), names):
        for batch in parquet.iter_batches(columns=[name]):
            map_leaves(batch.column(name), check)


def _naive_time_columns(schema: pa.Schema, names: set[str]) -> list[str]:
    """Returns the named columns that contain nanosecond timestamps without a zone."""
    fields = (field for field in schema if field.name in names)
    return [f.name for f in fields if any(x.type == pa.timestamp("ns") for x in leaf_fields(f))]
