"""Reads ORC files, including Spark's two kinds of timestamps.

ORC's plain timestamp is a local time, which Arrow returns as the writer's clock showed it. Spark
uses it for instants, in the zone of its JVM rather than of its session. As clock times, those would
be ambiguous when clocks go back. So for Spark's files, the stored value is read instead: the time
since the start of 2015 in the writer's zone.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import numpy as np
import pyarrow as pa
from pyarrow.fs import LocalFileSystem

from tondo.features.errors import BadInput
from tondo.features.reading.batching import BATCH_ROWS, split_batch
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.julian_dates import julian_date_warnings, rebase_first_day
from tondo.features.reading.names import flatten_schema, nested_column, top_level_columns
from tondo.features.reading.nested_values import leaf_fields, map_leaves
from tondo.features.reading.orc_footer import OrcFooter
from tondo.features.reading.piece import FileBatch, FileReader
from tondo.features.values.dtypes import SCALAR_TYPES, DType

_SPARK_VERSION_KEY, _SPARK_TYPE_KEY = b"org.apache.spark.version", b"spark.sql.catalyst.type"
_SECOND_US = 1_000_000
_LOCAL_TIMESTAMP = pa.timestamp("ns")


class OrcRows(FileReader):
    """Reads an ORC file one stripe at a time."""

    __slots__ = ()

    @classmethod
    def open(cls, file: DataFile, format: Format, columns: Mapping[str, DType]) -> OrcRows:
        """Reads the file's footer."""
        from pyarrow.orc import ORCFile

        with _open_stream(file) as stream:
            orc = ORCFile(stream)
            rows = pa.RecordBatch.from_pylist([], orc.schema)
            if is_from_spark(orc):
                rows = _with_spark_times(rows, orc.schema, 0)
            return cls(file, *flatten_schema(rows.schema), orc.nrows)

    def read_batches(
        self, names: Sequence[str], groups: Sequence[int] | None = None
    ) -> Iterator[FileBatch]:
        """Yields the named columns in batches."""
        from pyarrow.orc import ORCFile

        if not names:
            for start in range(0, self.rows, BATCH_ROWS):
                yield FileBatch({}, min(BATCH_ROWS, self.rows - start), start + 1)
            return
        with _open_stream(self.file) as stream:
            orc, first_row = ORCFile(stream), 1
            schema, is_spark = orc.schema, is_from_spark(orc)
            top_names = top_level_columns(schema, names)
            types = {leaf.type for name in top_names for leaf in leaf_fields(schema.field(name))}
            if any(map(pa.types.is_timestamp, types)):
                _check_timestamp_range(self.file.name, stream, top_names)
            footer = OrcFooter(stream) if is_spark and _LOCAL_TIMESTAMP in types else None
            if footer:
                orc = ORCFile(footer.with_raw_timestamps())
            for index in range(orc.nstripes):
                stripe = orc.read_stripe(index, top_names)
                stripe.validate(full=True)  # strings may contain invalid UTF-8
                if is_spark:
                    offset = _epoch_offset(self.file, footer.writer_zone(index)) if footer else 0
                    stripe = _with_spark_times(stripe, schema, offset)
                for rows in split_batch(stripe):
                    columns = {name: nested_column(rows, name) for name in names}
                    remarks = list(julian_date_warnings(columns if is_spark else {}))
                    if remarks:
                        columns = rebase_first_day(columns)
                    yield FileBatch(columns, rows.num_rows, first_row, remarks=remarks)
                    first_row += rows.num_rows


def is_from_spark(orc: Any) -> bool:
    """Checks whether Spark's own writer, not Hive's or Iceberg's, wrote an ``ORCFile``."""
    return _SPARK_VERSION_KEY in orc.metadata


def _check_timestamp_range(file_name: str, stream: pa.NativeFile, columns: Collection[str]) -> None:
    """Raises BadInput for times such as 9999-12-31, which overflow in Arrow's ORC reader."""
    for name in OrcFooter(stream).overflowing_columns():
        if name in columns:
            raise BadInput(
                f"{file_name}, column {name!r} has times outside the years 1678 to 2261, which "
                "cannot be read from ORC",
                "Write the table as Parquet, or remove the column from the source's schema.",
            )


def _open_stream(file: DataFile) -> pa.NativeFile:
    return (file.storage or LocalFileSystem()).open_input_file(file.path.as_posix())


def _epoch_offset(file: DataFile, zone: str) -> int:
    """Returns a Java time zone's UTC offset at the start of 2015, in µs."""
    with suppress(ValueError, ZoneInfoNotFoundError):
        offset = datetime(2015, 1, 1, tzinfo=ZoneInfo(zone)).utcoffset() or timedelta()
        return offset // timedelta(microseconds=1)
    raise BadInput(
        f"{file.name} was written in the unknown time zone {zone!r}",
        "Write it as Parquet, or run Spark with -Duser.timezone=UTC.",
    )


def _with_spark_times(rows: pa.RecordBatch, schema: pa.Schema, offset: int) -> pa.RecordBatch:
    """Restores Spark's timestamp types. ``schema`` is the one that the file declares."""
    fields = (leaf for name in rows.schema.names for leaf in leaf_fields(schema.field(name)))

    def convert(values: pa.Array) -> pa.Array:
        field = next(fields)
        if field.type == _LOCAL_TIMESTAMP:
            return _to_instants(values, offset)
        # Stored as integers, these would be mistaken for Unix times.
        is_local = (field.metadata or {}).get(_SPARK_TYPE_KEY) == b"timestamp_ntz"
        return values.cast(pa.timestamp("us")) if is_local else values

    return pa.record_batch([map_leaves(column, convert) for column in rows], rows.schema.names)


def _to_instants(raw_times: pa.Array, offset: int) -> pa.Array:
    micros = raw_times.cast(pa.int64()).fill_null(0).to_numpy() // 1_000
    # Writers round seconds toward 1970, and readers undo that for earlier times with milliseconds.
    # Arrow has decided which times those are without knowing the offset.
    rounding = _SECOND_US * (micros % _SECOND_US >= 1_000)
    micros = micros + rounding * (micros < 0) - offset
    micros -= rounding * (micros < 0)
    return pa.array(micros, SCALAR_TYPES["time"], mask=np.asarray(raw_times.is_null()))
