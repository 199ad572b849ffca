"""Writes in-memory frames to files, and restores the caller's columns in result tables."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.errors import BadInput
from tondo.features.frames.columns import FrameColumn
from tondo.features.frames.frame import Frame
from tondo.features.reading.names import is_pandas_index, match_columns

FRAME_FILE_NAMES = ("rows.parquet", "rows.json")
_ERROR_METADATA_KEY = b"tondo.problem"
"""The column metadata key that records why features cannot read the column."""
_ROW_INDEX_COLUMN = "__row_of_frame"
_log = logging.getLogger("tondo")


def to_storable_table(frame: Frame) -> pa.Table:
    """Returns the frame in Parquet-compatible types, omitting unnamed columns."""
    columns = [_untyped_if_empty(column) for column in frame.columns if column.name]
    schema = pa.schema([_to_arrow_field(column) for column in columns])
    return pa.Table.from_arrays([column.stored for column in columns], schema=schema)


def _untyped_if_empty(column: FrameColumn) -> FrameColumn:
    """Casts an empty float column to the null type, since float is just pandas' default dtype."""
    is_empty_float = not len(column.stored) and pa.types.is_floating(column.stored.type)
    return replace(column, stored=pa.nulls(0)) if is_empty_float else column


def _to_arrow_field(column: FrameColumn) -> pa.Field:
    problem = column.problem
    metadata = problem and {_ERROR_METADATA_KEY: orjson.dumps([problem.what, problem.hint])}
    return pa.field(column.name, column.stored.type, metadata=metadata)


def write_frame(frame: Frame, folder: Path) -> Path:
    """Writes a frame to Parquet in ``folder``, or to JSON if it has no rows and no columns."""
    parquet_path, json_path = (folder / name for name in FRAME_FILE_NAMES)
    if not (frame.columns or frame.rows):
        json_path.write_text("[]")
        return json_path
    table = to_storable_table(frame)
    # Parquet needs a column to count the rows; the reader then names those that are missing.
    pq.write_table(
        table if table.num_columns else pa.table({"": pa.nulls(frame.rows)}), parquet_path
    )
    return parquet_path


def restore_string_views(column: FrameColumn) -> FrameColumn:
    """Restores ``string_view`` storage if the column originally used it.

    Ingestion deduplicates by file content, so the bytes must match what earlier releases wrote.
    """
    if column.was_view:
        with suppress(pa.ArrowNotImplementedError):  # older versions of Arrow cannot write views
            views = column.stored.cast(pa.string_view())
            _round_trip_schema(pa.schema([("text", views.type)]))
            return replace(column, stored=views)
    return column


def check_readable(file_name: str, schema: pa.Schema, required_columns: Iterable[str]) -> None:
    """Raises BadInput if a required column was marked as unreadable when the file was written."""
    error_metadata = {
        field.name: field.metadata
        for field in schema
        if _ERROR_METADATA_KEY in (field.metadata or {})
    }
    for name in (
        match_columns(file_name, required_columns, schema.names).values() if error_metadata else ()
    ):
        if name in error_metadata:
            raise BadInput(*orjson.loads(error_metadata[name][_ERROR_METADATA_KEY]))


def with_row_numbers(frame: Frame) -> Frame:
    """Adds a row number column, so that a filtered result can be matched to its input."""
    if not frame.columns:
        return frame
    row_numbers = pa.array(np.arange(frame.rows))
    return replace(
        frame, columns=[*frame.columns, FrameColumn(_ROW_INDEX_COLUMN, row_numbers, row_numbers)]
    )


def restore_columns(frame: Frame, result: pa.Table) -> pa.Table:
    """Replaces a result's leading columns with the caller's original frame columns.

    Columns that were converted for features, such as times from text, stay converted.
    """
    if not frame.columns:
        return result
    positions = result[_ROW_INDEX_COLUMN] if _ROW_INDEX_COLUMN in result.column_names else None
    input_schema = _round_trip_schema(to_storable_table(frame).schema)
    names, arrays = result.column_names[: len(input_schema)], result.columns[: len(input_schema)]
    result_columns = iter(zip(names, arrays, input_schema.types, strict=True))
    columns: list[FrameColumn] = []
    for column in frame.columns:
        name, values, kind = next(result_columns) if column.name else ("", None, None)
        if is_pandas_index(column.header or ""):
            continue
        name = name if column.header is None else column.header
        if values is not None and values.type != kind:
            columns.append(FrameColumn(name, values, values))
        elif name != _ROW_INDEX_COLUMN:
            columns.append(_take_rows(replace(column, name=name), positions))
    for column in columns:
        if column.is_text_copy:
            _log.warning("column %r has no Arrow type, so it was converted to strings", column.name)
    return pa.Table.from_arrays(
        [*(column.values for column in columns), *result.columns[len(input_schema) :]],
        names=[*(column.name for column in columns), *result.column_names[len(input_schema) :]],
        metadata=_pandas_metadata(columns),
    )


def _round_trip_schema(schema: pa.Schema) -> pa.Schema:
    """Returns the schema after a Parquet round trip, which turns seconds into ms, for example."""
    file = pa.BufferOutputStream()
    pq.write_table(schema.empty_table(), file)
    return pq.read_schema(pa.BufferReader(file.getvalue()))


def _take_rows(column: FrameColumn, positions: pa.ChunkedArray | None) -> FrameColumn:
    return column if positions is None else replace(column, values=column.values.take(positions))


def _pandas_metadata(columns: list[FrameColumn]) -> dict[bytes, bytes] | None:
    """Builds the schema metadata that lets ``to_pandas`` restore nullable dtypes."""
    entries = [
        {
            "name": column.name,
            "field_name": column.name,
            "pandas_type": "object",
            "numpy_type": column.pandas_type or "object",
            "metadata": None,
        }
        for column in columns
        if column.pandas_type not in ("", "str")
    ]
    metadata = {"index_columns": [], "column_indexes": [], "columns": entries}
    return {b"pandas": orjson.dumps(metadata)} if entries else None
