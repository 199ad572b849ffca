"""Plans the reading of a table's snapshot in parts that separate tasks can read."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.algebra.view import on_time_events, valid_events
from tondo.features.definitions.sources import Source
from tondo.features.errors import BadInput, NotFound
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.hybrid.events import HybridEvents
from tondo.features.offline.lake import (
    OFFSET_COLUMN,
    PARTITION_COLUMN,
    Condition,
    Lake,
    filter_rows,
)
from tondo.features.offline.retrieval.splits import EntitySplit, Split, select_split
from tondo.features.offline.tables.event_files import group_files, match_stored_names
from tondo.features.offline.training_set import TrainingSet, read_parquet_schema
from tondo.features.system.lake_files import resolve_file_system
from tondo.features.values.dtypes import arrow_schema
from tondo.features.values.naming import did_you_mean

PART_ROWS = 500_000
_BATCH_ROWS = 131_072


@dataclass(frozen=True, slots=True)
class ScanPart:
    """A picklable function that reads part of a table, and an estimate of its row count."""

    read: Callable[[], Iterable[pa.Table]]
    rows: int


@dataclass(frozen=True, slots=True)
class TableScan:
    """A picklable plan to read one snapshot.

    Attributes:
        schema: The columns of the result. Parts may have more, for the filters.
        filters: Functions that select the result's rows from those of the parts.
        id_columns: If set, rows that agree in these columns must be passed to ``finish`` together.
    """

    name: str
    schema: pa.Schema
    parts: Sequence[ScanPart]
    filters: Sequence[Callable[[pa.Table], pa.Table]] = ()
    id_columns: tuple[str, ...] = ()

    @property
    def rows(self) -> int:
        """The estimated number of rows before filtering."""
        return sum(part.rows for part in self.parts)

    def finish(self, rows: pa.Table) -> pa.Table:
        """Filters rows that were read from the parts, and selects the result's columns."""
        if not rows.num_rows:
            return self.schema.empty_table()
        for select_rows in self.filters:
            rows = select_rows(rows)
        return rows.select(self.schema.names)

    def tables(self) -> Iterator[pa.Table]:
        """Yields the result as one or more tables. With ``id_columns``, all rows are in memory."""
        tables = (rows for part in self.parts for rows in part.read() if rows.num_rows)
        first = next(tables, self.schema.empty_table())
        yield self.finish(pa.concat_tables([first, *tables]) if self.id_columns else first)
        yield from map(self.finish, tables)


def scan_source(
    source: Source,
    lake: Lake,
    snapshot: int,
    columns: Sequence[str] | None = None,
    where: Sequence[Condition] = (),
) -> TableScan:
    """Plans a scan of the events that features count, without duplicates and late rows.

    ``where`` applies after deduplication, so a copy does not count if it excludes the original.
    """
    schema = arrow_schema(source.columns)
    result = _select_columns(
        f"source {source.name!r}", _project(schema, source.schema or ()), columns
    )
    names = [*result.names, *source.time_columns, *(c.column for c in where)]
    pushdown = where
    if source.id_columns:
        names += source.deciding_columns(result.names)
        pushdown = [condition for condition in where if _keeps_originals(source, condition)]
    read_schema = _project(schema, names)
    if source.at is None:
        parts = _lake_parts(lake, source.table, snapshot, read_schema, pushdown)
    elif source.is_hybrid:
        parts = _hybrid_parts(source, lake, snapshot, read_schema, pushdown)
    else:
        parts = [
            ScanPart(partial(table.pieces, snapshot, read_schema.names, pushdown), rows)
            for table, rows in open_external(source, lake).split(snapshot, pushdown, PART_ROWS)
        ]
    select_events = valid_events if source.id_columns else on_time_events
    filters = partial(select_events, source=source), partial(filter_rows, conditions=where)
    return TableScan(source.name, result, parts, filters, source.id_columns)


def scan_table(
    name: str,
    lake: Lake,
    snapshot: int,
    columns: Sequence[str] | None = None,
    where: Sequence[Condition] = (),
) -> TableScan:
    """Plans a scan of a lake table's rows as stored. Log positions are only read if named."""
    schema = lake.describe(name).schema
    if columns is None:
        columns = [each for each in schema.names if each not in (PARTITION_COLUMN, OFFSET_COLUMN)]
    result = _select_columns(f"table {name}", schema, columns)
    read_schema = _project(schema, [*result.names, *(condition.column for condition in where)])
    parts = _lake_parts(lake, name, snapshot, read_schema, where)
    return TableScan(name, result, parts, [partial(filter_rows, conditions=where)])


def scan_training_set(
    training_set: TrainingSet, columns: Sequence[str] | None = None, splits: Sequence[Split] = ()
) -> TableScan:
    """Plans a scan of the rows of a training set that are in all of ``splits``."""
    path, time_column = training_set.path, training_set.time_column
    size, schema = path.stat().st_size, read_parquet_schema(path)
    result = _select_columns(f"training set {training_set.id}", schema, columns)
    names = list(result.names)
    for split in splits:
        names += split.columns if isinstance(split, EntitySplit) else [time_column]
    file = _FileSlice(str(path), training_set.rows, size)
    filters = [partial(select_split, time_column=time_column, split=split) for split in splits]
    return TableScan(training_set.id, result, _file_parts([file], _project(schema, names)), filters)


def _keeps_originals(source: Source, condition: Condition) -> bool:
    """Checks whether the earlier copies of a matching row always match too."""
    is_cutoff = condition.column == source.available_at and condition.operator in ("<", "<=")
    return is_cutoff or condition.column in source.id_columns


def _select_columns(subject: str, schema: pa.Schema, columns: Sequence[str] | None) -> pa.Schema:
    if columns is not None and not columns:
        raise BadInput("columns= is empty", "Name at least one column, or omit it to read all.")
    for name in columns or ():
        if name not in schema.names:
            hint = did_you_mean(name, schema.names, "columns")
            raise NotFound(f"{subject} has no column {name!r}", hint)
    return _project(schema, columns or schema.names)


def _project(schema: pa.Schema, names: Iterable[str]) -> pa.Schema:
    return pa.schema([(name, schema.field(name).type) for name in dict.fromkeys(names)])


@dataclass(frozen=True, slots=True)
class _FileSlice:
    """One of ``count`` equal shares of a Parquet file's row groups. ``size`` is the file's."""

    path: str
    rows: int
    size: int
    index: int = 0
    count: int = 1


def _hybrid_parts(
    source: Source, lake: Lake, snapshot: int, schema: pa.Schema, where: Sequence[Condition]
) -> list[ScanPart]:
    events = HybridEvents(source, lake)
    boundary = events.boundary(snapshot)
    selection = events.select_external(snapshot, boundary, schema.names, where)
    parts = [
        ScanPart(partial(selection.read, partial(table.pieces, boundary.snapshot)), rows)
        for table, rows in events.external.split(boundary.snapshot, selection.where, PART_ROWS)
    ]
    recent = events.since(boundary.time)
    streamed = _lake_parts(lake, source.table, snapshot, schema, [*where, recent])
    return parts + [ScanPart(partial(_read_matching, p, recent), p.rows) for p in streamed]


def _read_matching(part: ScanPart, condition: Condition) -> Iterator[pa.Table]:
    return (filter_rows(rows, [condition]) for rows in part.read())


def _lake_parts(
    lake: Any, table: str, snapshot: int, schema: pa.Schema, where: Sequence[Condition]
) -> list[ScanPart]:
    if snapshot == 0:
        return []
    if not hasattr(lake, "files"):  # a lake in memory
        rows = _conform(lake.scan(table, snapshot=snapshot, where=where), schema)
        return [ScanPart(partial(list, [rows]), rows.num_rows)]
    files = lake.files(table, snapshot=snapshot, where=where)
    slices = (_FileSlice(file.path, file.rows, file.data.file_size_in_bytes) for file in files)
    return _file_parts(slices, schema)


def _file_parts(files: Iterable[_FileSlice], schema: pa.Schema) -> list[ScanPart]:
    """Splits large files and combines small ones."""
    slices = []
    for file in files:
        count = math.ceil(file.rows / PART_ROWS)
        for index in range(count):
            slices.append(replace(file, rows=file.rows // count, index=index, count=count))
    return [
        ScanPart(partial(_read_slices, group, schema), sum(each.rows for each in group))
        for group in group_files(slices, PART_ROWS)
    ]


def _read_slices(slices: Sequence[_FileSlice], schema: pa.Schema) -> Iterator[pa.Table]:
    for each in slices:
        with _open_unchanged(each) as file, pq.ParquetFile(file, pre_buffer=False) as parquet:
            total = parquet.num_row_groups
            groups = range(total * each.index // each.count, total * (each.index + 1) // each.count)
            names = list(match_stored_names(schema.names, set(parquet.schema_arrow.names)))
            for group in groups:
                for batch in parquet.iter_batches(_BATCH_ROWS, [group], names):
                    yield _conform(batch, schema)


def _open_unchanged(file: _FileSlice) -> pa.NativeFile:
    filesystem, path = resolve_file_system(file.path)
    error = NotFound(
        f"{file.path} was removed or rewritten after the dataset was created",
        "Its snapshot has expired, or rows were erased. Create the dataset again.",
    )
    try:
        stream = filesystem.open_input_file(path)
    except FileNotFoundError:
        raise error from None
    if stream.size() != file.size:
        stream.close()
        raise error
    return stream


def _conform(rows: pa.Table | pa.RecordBatch, schema: pa.Schema) -> pa.Table:
    """Casts stored rows to ``schema``. Columns that were added later are null."""
    names = match_stored_names(schema.names, set(rows.schema.names))
    columns = {name: rows.column(stored_name) for stored_name, name in names.items()}
    arrays = [
        columns[field.name].cast(field.type)
        if field.name in columns
        else pa.nulls(rows.num_rows, field.type)
        for field in schema
    ]
    return pa.Table.from_arrays(arrays, schema=schema)
