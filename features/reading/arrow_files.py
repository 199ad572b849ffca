"""Reads Parquet and Arrow files, flattening struct fields into columns."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.errors import BadInput
from tondo.features.reading.batching import (
    BATCH_ROWS,
    VALUE_BYTES,
    fill_batches,
    row_ranges,
    rows_per_batch,
    split_batch,
)
from tondo.features.reading.files import DataFile, wrap_read_errors
from tondo.features.reading.format import Format
from tondo.features.reading.julian_dates import julian_date_warnings, rebase_first_day
from tondo.features.reading.names import flatten_schema, nested_column, top_level_columns
from tondo.features.reading.nested_values import leaf_fields, map_leaves
from tondo.features.reading.pandas_periods import periods_as_text, with_periods_as_strings
from tondo.features.reading.parquet_sizes import check_expansion
from tondo.features.reading.piece import FileBatch, FileReader
from tondo.features.values.dtypes import SCALAR_TYPES, DType
from tondo.features.values.frozen import FrozenMap

_PIECE_ROWS, _PIECES_PER_BATCH = 12_500, 8


@dataclass(frozen=True, slots=True)
class ParquetRows(FileReader):
    """Reads rows from a Parquet file.

    ``instants`` maps columns with INT96 timestamps to their types in UTC. INT96 has no time
    zone, but all writers except Impala store it in UTC. ``julian`` lists the columns that Spark
    wrote in its legacy calendar.
    """

    instants: Mapping[str, pa.DataType] = FrozenMap()
    julian: frozenset[str] = frozenset()

    @classmethod
    def open(cls, file: DataFile, format: Format, columns: Mapping[str, DType]) -> ParquetRows:
        """Reads the file's footer."""
        with _open_parquet(file) as parquet:
            instants = FrozenMap(dict(_int96_types(parquet)))
            fields = [
                field.with_type(instants.get(field.name, field.type))
                for field in with_periods_as_strings(parquet.schema_arrow)
            ]
            top, names, schema = flatten_schema(pa.schema(fields))
            julian = _julian_columns(parquet.metadata.metadata or {}, names, instants)
            return cls(file, top, names, schema, parquet.metadata.num_rows, instants, julian)

    def read_batches(
        self, names: Sequence[str], groups: Sequence[int] | None = None
    ) -> Iterator[FileBatch]:
        """Yields the named columns in batches."""
        with _open_parquet(self.file) as parquet:
            top_level_names = top_level_columns(parquet.schema_arrow, names)
            if self.file.storage is None:  # elsewhere, it would take a request for each column
                read_groups = range(parquet.num_row_groups) if groups is None else groups
                check_expansion(self.file, parquet.metadata, set(top_level_names), read_groups)
            first_row = 1
            for batch in _read_parquet_batches(parquet, top_level_names, groups):
                rows = periods_as_text(batch)
                for name in self.instants.keys() & top_level_names:
                    times = rows.column(name).cast(self.instants[name])
                    rows = rows.set_column(rows.schema.get_field_index(name), name, times)
                columns = {name: nested_column(rows, name) for name in names}
                julian = {name: columns[name] for name in names if name in self.julian}
                remarks = list(julian_date_warnings(julian))
                if remarks:
                    columns |= rebase_first_day(julian)
                yield FileBatch(columns, batch.num_rows, first_row, remarks=remarks)
                first_row += batch.num_rows

    def groups(self) -> list[list[int]]:
        """Returns row group indices, batched by row count."""
        with _open_parquet(self.file) as parquet:
            groups = map(parquet.metadata.row_group, range(parquet.metadata.num_row_groups))
            return list(map(list, row_ranges([group.num_rows for group in groups], BATCH_ROWS)))


def _read_parquet_batches(
    parquet: pq.ParquetFile, names: Sequence[str], groups: Sequence[int] | None
) -> Iterator[pa.RecordBatch]:
    """Reads small pieces and joins them, because the footer does not say how large rows are."""
    piece_rows = min(_PIECE_ROWS, rows_per_batch(1, len(names) * VALUE_BYTES * _PIECES_PER_BATCH))
    is_large = parquet.metadata.num_rows > _PIECE_ROWS

    def read_pieces() -> Iterator[pa.RecordBatch]:
        for piece in parquet.iter_batches(piece_rows, groups, names, use_threads=is_large):
            piece.validate(full=True)  # strings may contain invalid UTF-8
            yield piece

    for pieces in fill_batches(read_pieces()):
        if len(pieces) > 1:
            with suppress(pa.ArrowInvalid):  # dictionaries may be too large for their indices
                pieces[:] = [pa.concat_batches(pieces)]
        while pieces:
            yield pieces.pop(0)


def _int96_types(parquet: pq.ParquetFile) -> Iterator[tuple[str, pa.DataType]]:
    """Yields the columns that have INT96 instants at any depth, and their types with UTC."""
    schema = parquet.schema
    is_int96 = [schema.column(index).physical_type == "INT96" for index in range(len(schema))]
    if not any(is_int96) or str(parquet.metadata.created_by).startswith("impala"):
        return
    flags = iter(is_int96)

    def convert(values: pa.Array) -> pa.Array:
        return values.cast(SCALAR_TYPES["time"]) if next(flags) else values

    for field in parquet.schema_arrow:
        utc_field = field.with_type(map_leaves(pa.nulls(0, field.type), convert).type)
        leaves = zip(leaf_fields(field), leaf_fields(utc_field), strict=True)
        if any(old.type != new.type for old, new in leaves):
            yield field.name, utc_field.type


def _julian_columns(
    metadata: Mapping[bytes, bytes], names: Sequence[str], int96_columns: Collection[str]
) -> frozenset[str]:
    def is_julian(name: str) -> bool:
        is_int96 = name in int96_columns or name.partition(".")[0] in int96_columns
        return b"org.apache.spark.legacy" + (b"INT96" if is_int96 else b"DateTime") in metadata

    is_spark_2 = metadata.get(b"org.apache.spark.version", b"").startswith(b"2.")
    return frozenset(name for name in names if is_spark_2 or is_julian(name))


class ArrowRows(FileReader):
    """Reads an Arrow IPC file or stream."""

    __slots__ = ()

    @classmethod
    def open(cls, file: DataFile, format: Format, columns: Mapping[str, DType]) -> ArrowRows:
        """Reads the file's schema."""
        with ExitStack() as stack:
            return cls(file, *flatten_schema(with_periods_as_strings(_open_arrow(file, stack)[0])))

    def read_batches(
        self, names: Sequence[str], groups: Sequence[int] | None = None
    ) -> Iterator[FileBatch]:
        """Yields the named columns in batches."""
        with ExitStack() as stack:
            (_, batches), first_row = _open_arrow(self.file, stack), 1
            for batch in batches:
                batch.validate(full=True)  # corrupt offsets would crash the process
                for chunk in map(periods_as_text, split_batch(batch)):
                    yield FileBatch(
                        {n: nested_column(chunk, n) for n in names}, chunk.num_rows, first_row
                    )
                    first_row += chunk.num_rows


def row_count(file: DataFile) -> int:
    """Returns a Parquet file's row count, or 0 for other formats."""
    if file.kind != "parquet":
        return 0
    with _open_parquet(file) as parquet:
        return int(parquet.metadata.num_rows)


def _open_parquet(file: DataFile) -> pq.ParquetFile:
    with wrap_read_errors(file):
        # With pre_buffer, a reader keeps all that it has read until it is closed. Without it, an
        # object storage gets a request for every column.
        return pq.ParquetFile(
            file.path if file.storage is None else file.path.as_posix(),
            filesystem=file.storage,
            coerce_int96_timestamp_unit="us",
            pre_buffer=file.storage is not None,
        )


def _open_arrow(file: DataFile, stack: ExitStack) -> tuple[pa.Schema, Iterator[pa.RecordBatch]]:
    source = stack.enter_context(pa.OSFile(str(file.path), "rb"))
    try:
        reader = stack.enter_context(pa.ipc.open_file(source))
    except pa.ArrowInvalid:
        source.seek(0)
        stream = stack.enter_context(pa.ipc.open_stream(source))
        return stream.schema, _stream_batches(file, source, stream)
    return reader.schema, map(reader.get_batch, range(reader.num_record_batches))


def _stream_batches(
    file: DataFile, source: pa.OSFile, first_stream: Any
) -> Iterator[pa.RecordBatch]:
    """Yields the batches of the first stream and of any streams appended to the file."""
    yield from first_stream
    while source.tell() < source.size():
        with pa.ipc.open_stream(source) as stream:
            if stream.schema != first_stream.schema:
                raise BadInput(
                    f"{file.name} contains multiple Arrow streams with different columns",
                    "Write each stream to a separate file.",
                )
            yield from stream
