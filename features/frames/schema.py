"""Infers the schema and time zone for ``Source.from_frame``, by the rules of ingestion."""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.frames.frame import Frame, has_unnamed_time_index, read_frame
from tondo.features.reading.casts import arrow_type_kind, cast_column
from tondo.features.reading.column import AmbiguousValue, BadColumn, ColumnContext
from tondo.features.reading.files import list_data_files
from tondo.features.reading.format import Format
from tondo.features.reading.names import flatten_schema, match_columns, nested_column
from tondo.features.reading.table import MultiFileTable
from tondo.features.reading.type_inference import (
    infer_logical_type,
    suggested_type,
    to_logical_type,
)
from tondo.features.system.boundary import boundary
from tondo.features.values.dtypes import DType, dtype_of
from tondo.features.values.naming import did_you_mean

_TABLE = "the table"
_TIME_NAME_PATTERN = re.compile(
    r"(?:^|[\W_]|(?=[A-Z][a-z]))(?i:timestamp|datetime|date|time|epoch|ts|dt|at)$"
    r"|^(?i:day|week|month|year)$"
)
_DATE_START_PATTERN = re.compile(r"\s*\d{4}[-/]\d\d[-/]\d\d")
_SAMPLE_ROWS = 100
_log = logging.getLogger("tondo")


@boundary
def with_frame_schema[AnySource: Source](
    source: AnySource, rows: Any, overrides: Mapping[str, Any], *, may_be_facts: bool
) -> AnySource:
    """Returns the source with a schema and a time zone with which it can ingest ``rows``.

    ``overrides`` are the types of some columns. Unless ``may_be_facts``, raises DefinitionError if
    the source has no event time although the rows seem to have one.
    """
    declared = dict.fromkeys(source.units or (), "float")
    declared |= {name: dtype_of(kind) for name, kind in overrides.items()}
    event_times = [n for n in (source.event_time, source.available_at) if not n.startswith("__")]
    declared |= dict.fromkeys(event_times, "time")
    required = [*declared, *(name for name in source.named_columns if not name.startswith("__"))]
    columns = _read_columns(_read_rows(rows, declared, source.format), required, source)
    if source.has_facts and not may_be_facts:
        _reject_time_columns(source, columns)
        _reject_time_index(source, rows)
    schema, naive_columns = {}, []
    for name, values in columns.items():
        column = ColumnContext(_TABLE, name, format=source.format, decimal=source.decimal)
        try:
            if isinstance(values, BadInput):
                raise values
            dtype = declared.get(name) or _infer_type(column, values)
            if _needs_zone(column, values, dtype):
                naive_columns.append(name)
            schema[name] = dtype
        except BadInput as error:
            hint = _options_to_kwargs(error.hint)
            if name in required:
                raise BadInput(error.what, hint) from None
            _log.warning("source %r skips a column: %s. %s", source.name, error.what, hint)
    if not schema:
        raise BadInput(f"{_TABLE} has no usable columns", "Pass a table with at least one row.")
    _reject_mixed_zones(source, columns, naive_columns)
    if naive_columns:
        _log.warning(
            'source %r reads %s as UTC. If the times are local, pass a zone: times="Europe/Berlin"',
            source.name,
            ", ".join(map(repr, naive_columns)),
        )
    return replace(source, schema=schema, times="UTC" if naive_columns else source.times)


def _read_rows(rows: Any, declared: Mapping[str, DType], format: Format) -> Frame:
    """Reads in-memory rows, or the first rows of files with the types that fit all of them."""
    paths = rows if isinstance(rows, list | tuple) and rows else [rows]
    if not all(isinstance(path, str | os.PathLike) for path in paths):
        return read_frame(rows)
    # Times stay as they are written, which shows whether they have a zone.
    types = {name: dtype for name, dtype in declared.items() if dtype != "time"}
    files = MultiFileTable.from_files(list_data_files(paths), types, format)
    return read_frame(next(files.tables(), files.schema.empty_table()))


def _read_columns(frame: Frame, required: Collection[str], source: Source) -> dict[str, Any]:
    """Returns each column's values or error. Required columns get the caller's spelling."""
    columns: dict[str, Any] = {}
    for column in frame.columns:
        if column.problem:
            columns[column.name] = column.problem
        elif column.name:
            table = pa.table({column.name: column.stored})
            columns |= {n: nested_column(table, n) for n in flatten_schema(table.schema)[1]}
    headers = match_columns(_TABLE, required, list(columns))
    for name in required:
        if name in headers:
            continue
        if name not in (source.optional or ()):
            hint = did_you_mean(name, columns, "columns")
            raise DefinitionError(f"source {source.name!r}: {_TABLE} has no column {name!r}", hint)
        columns[name] = pa.nulls(0)
    names = {header: name for name, header in headers.items()}
    return {names.get(header, header): values for header, values in columns.items()}


def _infer_type(column: ColumnContext, values: Any) -> DType:
    if column.name.startswith("__"):
        raise column.column_error(": names that begin with __ are reserved", "Rename it.")
    dtype, reason = infer_logical_type(values)
    if dtype is not None:
        return dtype
    hint = "Convert it to numbers, strings or timestamps."
    if pa.types.is_null(values.type):
        hint = f"Declare its type, as in schema={{{column.name!r}: str}}."
    raise column.column_error(f": {reason}", hint)


def _needs_zone(column: ColumnContext, values: Any, dtype: DType) -> bool:
    """Whether the values convert only with a time zone. Raises BadColumn if that does not help."""
    try:
        cast_column(column, values, dtype)
    except AmbiguousValue:
        cast_column(_with_default_zone(column), values, dtype)
        return True
    return False


def _with_default_zone(column: ColumnContext) -> ColumnContext:
    return replace(column, format=column.format.over(Format(times="UTC")))


def _reject_mixed_zones(source: Source, columns: Mapping[str, Any], naive: Collection[str]) -> None:
    """Refuses to assume UTC if another column suggests that the naive times are local."""
    for name in naive:
        for other, values in columns.items():
            zone = getattr(getattr(values, "type", None), "tz", None)
            if zone and (zone != "UTC" or name in (source.event_time, source.available_at)):
                example = zone if zone[0].isalpha() else "UTC"
                raise DefinitionError(
                    f"source {source.name!r}: {name!r} has no time zone, but {other!r} has one",
                    f"Set the time zone of {name!r}, as in times={example!r}.",
                )


def _reject_time_columns(source: Source, columns: Mapping[str, Any]) -> None:
    names = [name for name, values in columns.items() if _has_times(name, values)]
    if names := names or [name for name in columns if _TIME_NAME_PATTERN.search(name)]:
        raise DefinitionError(
            f"source {source.name!r} has no event_time=, but {', '.join(map(repr, names))} may be "
            "a time. Without one, training would see rows before they happened",
            f"Name the column that says when each row happened, as in event_time={names[0]!r}. If "
            "the rows are facts that were always true, pass event_time=None.",
        )


def _reject_time_index(source: Source, rows: Any) -> None:
    if has_unnamed_time_index(rows):
        raise DefinitionError(
            f"source {source.name!r} has no event_time=, but the frame's index has times",
            "Name the index with frame = frame.rename_axis('time'), and pass event_time='time'.",
        )


def _has_times(name: str, values: Any) -> bool:
    if isinstance(values, BadInput):
        return False
    dtype, _ = to_logical_type(values.type)
    if dtype != "str" or arrow_type_kind(values.type) == "uuid":
        return dtype == "time"
    sample = values.drop_null()[:_SAMPLE_ROWS].to_pylist()
    if any(map(_DATE_START_PATTERN.match, sample)):  # even among placeholders
        return True
    try:
        return suggested_type(_with_default_zone(ColumnContext(_TABLE, name)), sample)[0] == "time"
    except BadColumn as error:
        return "--dates" in error.hint


def _options_to_kwargs(hint: str) -> str:
    hint = re.sub(r"--(times|dates|decimal) ([\w/-]+|[.,])", r'\1="\2"', hint)
    return re.sub(r"--(times|dates|decimal)", r"\1=", hint)
